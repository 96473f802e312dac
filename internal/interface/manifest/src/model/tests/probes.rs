//! Tests `probe` in `jaco.yaml`.

use super::*;

/// Returns a summary of the two checks, or the errors.
fn probe(text: &str, keys: &str) -> String {
    let jaco = format!("{{deployment: shop, services: [{{name: web, probe: {text}}}]}}");
    let (spec, diagnostics) = build_with(&jaco, &with_web(keys), &Options::default());
    let Some(probe) = spec.and_then(|mut spec| spec.services.remove("web")?.container.probe) else {
        return lines(&diagnostics);
    };
    let shown = [probe.ready, probe.alive].map(|check| {
        check.map_or("-".to_owned(), |check| {
            format!("{}{} {}ms x{}", check.port, check.path.unwrap_or_default(), check.interval_ms, check.retries)
        })
    });
    shown.join(", ")
}

#[test]
fn both_checks_inherit_the_common_keys_and_can_override_them() {
    for (text, expected) in [
        ("{http: /health}", "80/health 2000ms x3, 80/health 10000ms x6"),
        ("tcp", "80 2000ms x3, 80 10000ms x6"),
        ("{tcp: 5432, interval: 1s, alive: false}", "5432 1000ms x3, -"),
        ("{http: /ready, port: 81, alive: {tcp: true, retries: 2}}", "81/ready 2000ms x3, 81 10000ms x2"),
        ("{alive: {http: /live}}", "-, 80/live 10000ms x6"),
    ] {
        assert_eq!(probe(text, "ports: ['8080:80']"), expected);
    }
}

#[test]
fn an_invalid_probe_is_rejected_with_a_suggested_fix() {
    for (text, keys, expected) in [
        ("{http: /health}", "", "requires a `port`"),
        ("tcp", "ports: ['81:80', '82:443']", "requires a `port`"),
        ("{tcp: 80}", "network_mode: host", "use a `healthcheck`"),
        ("{port: 80}", "", "defines no check"),
        ("{tcp: 80, ready: false, alive: false}", "", "defines no check"),
        ("{http: 'http://other/', port: 80}", "", "a path such as"),
        (r#"{http: "/a\r\nX: 1", port: 80}"#, "", "a path such as"),
        (r#"{http: /, host: "a\r\nX: 1", port: 80}"#, "", "a hostname"),
        ("{http: /, tcp: 80}", "", "remove one"),
        ("{tcp: 80, interval: 1ms}", "", "between 100ms"),
    ] {
        assert!(probe(text, keys).contains(expected), "{text}: {}", probe(text, keys));
    }
}
