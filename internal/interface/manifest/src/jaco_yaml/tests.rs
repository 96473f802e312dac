//! Tests the keys of `jaco.yaml` and their errors.

use std::collections::BTreeSet;

use jaco_types::RouteTls;

use super::{JacoFile, read};
use crate::yaml::{Budget, load};
use crate::{Diagnostic, Diagnostics};

fn file(text: &str) -> (JacoFile, Vec<Diagnostic>) {
    let mut diagnostics = Diagnostics::default();
    let node = load("jaco.yaml", text.as_bytes(), Budget::default()).unwrap();
    let file = read(&node, &mut diagnostics).unwrap_or_default();
    (file, diagnostics.into_vec())
}

/// Returns the error codes for a file with a deployment name and the given lines.
fn codes(text: &str) -> BTreeSet<&'static str> {
    file(&format!("deployment: shop\n{text}")).1.iter().map(|d| d.code.as_str()).collect()
}

#[test]
fn parses_a_complete_file() {
    let (file, diagnostics) = file(
        "deployment: shop.v1\nenvironment: prod.env\nacme: on\nacme_email: ops@example.org\nx-note: hi\n\
         routes:\n  - {domain: Shop.Example.ORG, service: web, port: 8080, tls: off, x-note: hi}\n\
         \x20 - {domain: shop.example.org, service: api, port: '80', tls: off, path: /api/*, strip_path: true}\n\
         services:\n  - {name: web, replicas: 0, placement: pack}\n",
    );
    assert_eq!(diagnostics, []);
    assert_eq!(file.deployment.unwrap().as_str(), "shop.v1");
    assert_eq!(file.environment.unwrap().0, "prod.env");
    assert_eq!(file.acme_email.as_deref(), Some("ops@example.org"));
    let routes: Vec<_> = file.routes.iter().map(|r| &r.spec).collect();
    assert_eq!(
        (routes[0].domain.as_str(), routes[0].path.as_str(), routes[0].tls),
        ("shop.example.org", "", RouteTls::Off)
    );
    assert_eq!((routes[1].path.as_str(), routes[1].port, routes[1].strip_path), ("/api", 80, true));
    assert_eq!(file.services[0].replicas, Some(0));
}

#[test]
fn equivalent_path_prefixes_are_normalized() {
    for (written, path) in
        [("/api", "/api"), ("/api/", "/api"), ("/api/*", "/api"), ("/", ""), ("/*", ""), ("''", ""), ("", "")]
    {
        let (file, diagnostics) =
            file(&format!("deployment: a\nroutes: [{{domain: a.b, service: w, port: 1, path: {written}}}]"));
        assert_eq!(diagnostics, [], "{written}");
        assert_eq!(file.routes[0].spec.path, path, "{written}");
    }
    for written in ["api", "/a b", "/a?b", "/a*", "/a//b", "/a/../b", "[a]"] {
        let text = format!("routes: [{{domain: a.b, service: w, port: 1, path: '{written}'}}]").replace("'[a]'", "[a]");
        assert_eq!(codes(&text), ["validation_failed"].into(), "{written}");
    }
}

#[test]
fn acme_off_disables_tls_and_skips_email_validation() {
    let (file, diagnostics) =
        file("deployment: a\nacme: off\nacme_email: nobody\nroutes: [{domain: a.b, service: w, port: 1}]");
    assert_eq!(diagnostics, []);
    assert_eq!(file.routes[0].spec.tls, RouteTls::Off);
    assert_eq!(codes("acme_email: nobody"), ["validation_failed"].into());
    assert_eq!(codes("acme: perhaps"), ["validation_failed"].into());
}

#[test]
fn invalid_settings_have_the_expected_error_codes() {
    let route = |rest: &str| {
        format!("routes: [{{domain: a.b, service: w, port: 1}}, {{domain: A.B, service: w, port: 1{rest}}}]")
    };
    for (text, expected) in [
        (route(""), "route_multiple_catchall"),
        (route(", path: /"), "route_multiple_catchall"),
        (route(", path: /x, tls: off"), "route_tls_mixed"),
        (
            "routes: [{domain: a.b, service: w, port: 1, path: /x}, {domain: a.b, service: v, port: 2, path: /x/}]"
                .into(),
            "validation_failed",
        ),
        ("routes: [{domain: a.b, service: w}]".into(), "validation_failed"),
        ("routes: [{service: w, port: 1}]".into(), "validation_failed"),
        ("routes: [{domain: a.b, port: 1}]".into(), "validation_failed"),
        ("routes: [{domain: a.b, service: w, port: 0}]".into(), "validation_failed"),
        ("routes: [{domain: a.b, service: w, port: 65536}]".into(), "validation_failed"),
        ("routes: [{domain: 'a b', service: w, port: 1}]".into(), "validation_failed"),
        ("routes: [{domain: a.b, service: w, port: 1, tls: maybe}]".into(), "validation_failed"),
        ("routes: {a: b}".into(), "validation_failed"),
        ("services: [{replicas: 1}]".into(), "validation_failed"),
        ("services: [{name: a}, {name: a}]".into(), "validation_failed"),
        ("services: [{name: a, replicas: -1}]".into(), "validation_failed"),
        ("services: [{name: a, placement: anywhere}]".into(), "validation_failed"),
        ("services: [{name: a, placement: hosts}]".into(), "validation_failed"),
        ("services: [{name: a, placement: hosts, hosts: []}]".into(), "validation_failed"),
        ("services: [{name: a, placement: hosts, hosts: [n, n]}]".into(), "validation_failed"),
        ("services: [{name: a, hosts: [n]}]".into(), "validation_failed"),
        ("services: [{name: a, placement: global, replicas: 1}]".into(), "validation_failed"),
        ("services: [{name: a, reschedule: sometimes}]".into(), "validation_failed"),
        ("services: [{name: a, exclusive: perhaps}]".into(), "validation_failed"),
    ] {
        assert_eq!(codes(&text), [expected].into(), "{text}");
    }
}

#[test]
fn unknown_keys_are_rejected_at_every_level() {
    for (text, field, hint) in [
        ("deploymnt: x", "deploymnt", "deployment"),
        ("routes: [{domain: a.b, service: w, port: 1, pth: /}]", "routes[0].pth", "path"),
        ("services: [{name: a, replica: 1}]", "services[0].replica", "replicas"),
        ("services: [{compose_service: a, name: b}]", "services[0].compose_service", "name"),
        ("routes: [{compose_service: a, domain: a.b, service: w, port: 1}]", "routes[0].compose_service", "service"),
    ] {
        let (_, diagnostics) = file(&format!("deployment: shop\n{text}"));
        assert_eq!(diagnostics.len(), 1, "{text}");
        assert_eq!(diagnostics[0].to_user_error().details["field"], field);
        assert!(diagnostics[0].message.contains(&format!("`{hint}`")), "{}", diagnostics[0].message);
    }
}

#[test]
fn a_file_needs_a_valid_name() {
    for text in ["{}", "deployment:", "deployment: -x", "deployment: 'a b'", "deployment: [a]", "[]", ""] {
        let (file, diagnostics) = file(text);
        assert!(file.deployment.is_none() && !diagnostics.is_empty(), "{text}");
    }
    let long = "a".repeat(64);
    assert!(!file(&format!("deployment: {long}")).1.is_empty());
}

fn route_with(keys: &str) -> (JacoFile, Vec<Diagnostic>) {
    file(&format!("deployment: a\nroutes: [{{domain: '*.a.org', service: w, port: 1, {keys}}}]"))
}

#[test]
fn the_options_of_a_route() {
    let (file, diagnostics) = route_with(
        "allow: 10.0.0.1, rate_limit: {per_second: 20, burst: 100}, sticky: cookie, compress: true, max_body: 1k, timeout: 2s, \
         redirect: 'https://b.org', forward_auth: {service: s, port: 2, copy_headers: User}, headers: {response: {set: {A: b}, remove: C}}",
    );
    let expected = serde_json::json!({
        "allow": ["10.0.0.1/32"], "rate_limit": {"per_second": 20, "burst": 100}, "sticky": true, "compress": ["zstd", "gzip"],
        "max_body": 1024, "timeout_ms": 2000, "redirect": {"to": "https://b.org", "status": 308, "keep_path": true},
        "forward_auth": {"service": "s", "port": 2, "path": "/", "copy_headers": ["user"]},
        "response_headers": {"set": {"a": "b"}, "remove": ["c"]},
    });
    assert_eq!((serde_json::to_value(&file.routes[0].spec.options).unwrap(), diagnostics.len()), (expected, 0));
}

#[test]
fn unsafe_route_options_are_rejected_without_leaking_passwords() {
    let (costly, many) =
        (format!("basic_auth: 'u:$2y$13${}'", "a".repeat(53)), format!("allow: [{}]", "10.0.0.1,".repeat(257)));
    for keys in [
        "allow: []",
        "allow: ['']",
        "allow: lan",
        "basic_auth: 'u:hunter2'",
        "basic_auth: {u: hunter2}",
        "forward_auth: {service: a}",
        "rate_limit: 0",
        "redirect: /x",
        "headers: {request: {set: {Content-Length: 1}}}",
        r#"headers: {request: {set: {a: "hunter2\n"}}}"#,
        "tls: passthrough, path: /a",
        "tls: passthrough, rate_limit: 1",
        &costly,
        &many,
    ] {
        let diagnostics = route_with(keys).1;
        assert!(!diagnostics.is_empty() && !format!("{diagnostics:?}").contains("hunter2"), "{keys}: {diagnostics:?}");
    }
}

#[test]
fn seeds_accept_merge_or_keep_and_normalize_paths() {
    use crate::project_paths::SeedChoice;

    let seeds = crate::seed_choices("deployment: a\nseeds: {site/: merge, ./x/../data: keep, .: merge}");
    let expected = [(".", SeedChoice::Merge), ("./data", SeedChoice::Keep), ("./site", SeedChoice::Merge)];
    assert_eq!(seeds, expected.map(|(path, choice)| (path.to_owned(), choice)).into());
    for wrong in ["seeds: {./site: yes}", "seeds: [./site]"] {
        assert!(!codes(wrong).is_empty(), "{wrong}");
    }
}

#[test]
fn max_5xx_is_a_percentage() {
    let route = |share: &str| format!("routes: [{{domain: a.b, service: w, port: 1, max_5xx: {share}}}]");
    let (read, _) = file(&format!("deployment: a\n{}", route("2.5%")));
    assert_eq!(read.routes[0].spec.options.max_5xx_permille, Some(25));
    for share in ["0.5", "100%", "-1%", "NaN%"] {
        assert_eq!(codes(&route(share)), ["validation_failed"].into(), "{share}");
    }
}
