//! Tests that invalid manifests are rejected and leave no trace.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Project, eventually, web_compose, web_jaco};

use crate::support::node::{INGRESS, NodeWithoutDocker};

/// An invalid manifest: a description, the two files, the expected error code and exit code, and words that the error
/// must contain.
struct InvalidManifest {
    what: &'static str,
    jaco: String,
    compose: String,
    code: &'static str,
    exit: i32,
    named: &'static [&'static str],
}

fn invalid(
    what: &'static str,
    jaco: &str,
    compose: &str,
    code: &'static str,
    named: &'static [&'static str],
) -> InvalidManifest {
    let exit = if code == "port_conflict" { 7 } else { 3 };
    InvalidManifest { what, jaco: jaco.to_owned(), compose: compose.to_owned(), code, exit, named }
}

/// Returns the compose file for `web` with extra service keys.
fn web_with(keys: &str) -> String {
    web_compose("one") + keys
}

fn invalid_manifests() -> Vec<InvalidManifest> {
    let jaco = web_jaco("wrong", 1);
    let compose = web_compose("one");
    let own_port = web_with(&format!("    ports: [\"{}:8080\"]\n", INGRESS.port()));
    let unknown_service = jaco.replace("- name: web", "- name: nobody");
    let unknown_host = jaco.replace("replicas: 1", "replicas: 1\n    placement: hosts\n    hosts: [nowhere]");
    let unknown_network = web_with("    networks: [missing]\n");
    let route = "  - domain: wrong.test\n    service: web\n    port: 81\n    tls: off\n";
    let cycle = "services:\n  web: {image: a, depends_on: [b]}\n  b: {image: a, depends_on: [web]}\n";
    vec![
        invalid(
            "an unknown key of jaco.yaml",
            &(jaco.clone() + "colour: red\n"),
            &compose,
            "validation_failed",
            &["colour"],
        ),
        invalid("an unknown key of a route", &jaco.replace("tls:", "tsl:"), &compose, "validation_failed", &["tsl"]),
        invalid("a key twice", &(jaco.clone() + "deployment: again\n"), &compose, "validation_failed", &["deployment"]),
        invalid(
            "a wrong type",
            &jaco.replace("replicas: 1", "replicas: many"),
            &compose,
            "validation_failed",
            &["replicas", "many"],
        ),
        invalid(
            "a negative number",
            &jaco.replace("replicas: 1", "replicas: -1"),
            &compose,
            "validation_failed",
            &["replicas"],
        ),
        invalid(
            "a bad name",
            &jaco.replace("deployment: wrong", "deployment: \"../up\""),
            &compose,
            "validation_failed",
            &["deployment"],
        ),
        invalid("no YAML", "deployment: [\n", &compose, "parse_failed", &["jaco.yaml"]),
        invalid("binary garbage", "\u{1}\u{2}\u{7f}", &compose, "parse_failed", &["jaco.yaml"]),
        invalid(
            "an unknown key of compose",
            &jaco,
            &web_with("    imagee: x\n"),
            "validation_failed",
            &["imagee", "web"],
        ),
        invalid(
            "a compose key of another age",
            &jaco,
            &web_with("    log_driver: none\n"),
            "legacy_compose_field",
            &["log_driver"],
        ),
        invalid("compose that is no YAML", &jaco, "services: {web: [}\n", "parse_failed", &["compose.yml"]),
        invalid("no services", &jaco, "{}\n", "validation_failed", &["compose.yml", "web"]),
        invalid("an unknown service", &unknown_service, &compose, "unknown_service", &["nobody"]),
        invalid("an unknown host", &unknown_host, &compose, "unknown_host", &["nowhere"]),
        invalid("an unknown network", &jaco, &unknown_network, "unknown_network", &["missing"]),
        invalid("the daemon's own port", &jaco, &own_port, "reserved_port", &[]),
        invalid("a port twice", &jaco, &web_with("    ports: [\"7777:1\", \"7777:2\"]\n"), "port_conflict", &["7777"]),
        invalid("a path twice", &(jaco.clone() + route), &compose, "route_multiple_catchall", &["wrong.test"]),
        invalid("a cycle", &jaco, cycle, "invalid_depends_on", &["web"]),
        invalid(
            "a dependency on nobody",
            &jaco,
            &web_with("    depends_on: [ghost]\n"),
            "unknown_depends_on_service",
            &["ghost"],
        ),
        invalid(
            "a required variable",
            &jaco,
            &compose.replace("VALUE: one", "VALUE: ${NEEDED:?set it}"),
            "validation_failed",
            &["NEEDED", "set it"],
        ),
    ]
}

pub(crate) fn invalid_manifests_are_rejected_with_the_error_location(
    node: &mut NodeWithoutDocker,
) -> anyhow::Result<()> {
    let index =
        || -> anyhow::Result<u64> { node.json(&["cluster", "status"])?["raft_index"].as_u64().context("no index") };
    // The node reports once that Docker is unavailable. After that, an idle cluster writes nothing.
    eventually(Duration::from_secs(20), "the node tells of its engine", || {
        let status = node.json(&["node", "status"]).map_err(|error| error.to_string())?;
        if status["status_details"]["docker"].is_string() { Ok(()) } else { Err(status.to_string()) }
    })?;
    let mut misses = Vec::new();
    for invalid in invalid_manifests() {
        let project = Project::new(&invalid.jaco, &invalid.compose)?;
        for more in [&[][..], &["--dry-run"]] {
            let path = project.jaco();
            let mut arguments = vec!["apply", path.as_str()];
            arguments.extend(more);
            let before = index()?;
            let rejected = node.expect_error(&arguments, invalid.exit, invalid.code);
            if index()? != before {
                misses.push(format!("{}: the refusal wrote to the log", invalid.what));
            }
            match rejected {
                Err(error) => misses.push(format!("{}: {error:#}", invalid.what)),
                Ok(error) => {
                    let text = error.to_string();
                    let missing: Vec<_> = invalid.named.iter().filter(|word| !text.contains(**word)).collect();
                    if !missing.is_empty() {
                        misses.push(format!("{}: {missing:?} is not in {text}", invalid.what));
                    }
                }
            }
        }
    }
    ensure!(misses.is_empty(), "{}", misses.join("\n"));
    ensure!(node.json(&["get", "deployments"])? == serde_json::json!([]), "a refused manifest was applied");
    Ok(())
}

pub(crate) fn missing_and_unreadable_files_are_named(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let named = |arguments: &[&str], word: &str| -> anyhow::Result<()> {
        let output = node.host().jaco(arguments)?;
        ensure!(output.status == 3 && output.stderr.contains(word), "{word} in {output:?}");
        Ok(())
    };
    named(&["apply", "/nonexistent/jaco.yaml"], "/nonexistent/jaco.yaml")?;
    let project = Project::new(&web_jaco("files", 1), &web_compose("one"))?;
    let path = project.jaco();
    named(&["apply", &path, "--compose", "/nonexistent/compose.yml"], "/nonexistent/compose.yml")?;
    std::fs::remove_file(project.path("compose.yml"))?;
    named(&["apply", &path], "--compose")?;
    std::fs::create_dir(project.path("compose.yml"))?;
    named(&["apply", &path], "compose.yml")?;
    std::fs::remove_dir(project.path("compose.yml"))?;
    project.write("compose.yml", &(web_compose("one") + "    env_file: [absent.env]\n"))?;
    named(&["apply", &path], "absent.env")?;
    std::fs::write(project.path("compose.yml"), [b's', 0xff, 0xfe])?;
    named(&["apply", &path], "compose.yml")?;
    project.write("compose.yml", &web_compose("one"))?;
    project.write("jaco.yaml", &(web_jaco("files", 1) + "environment: absent.env\n"))?;
    named(&["apply", &path], "absent.env")?;
    ensure!(node.json(&["get", "deployments"])? == serde_json::json!([]));
    Ok(())
}

pub(crate) fn an_oversized_manifest_is_rejected_quickly(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let mut aliases = "x-a0: &a0 [1, 1]\n".to_owned();
    for level in 1..40 {
        let before = level - 1;
        aliases += &format!("x-a{level}: &a{level} [*a{before}, *a{before}, *a{before}, *a{before}]\n");
    }
    let aliases = aliases + &"# padding\n".repeat(1 << 14) + &web_compose("one");
    let many = (0..2000).map(|n| format!("      KEY{n}: {}\n", "v".repeat(200))).collect::<String>();
    let large = web_compose("one").replace("    environment:\n", &format!("    environment:\n{many}"));
    for (what, compose) in [("aliases", aliases), ("size", large), ("huge", "#".repeat(20 << 20))] {
        let project = Project::new(&web_jaco("large", 1), &compose)?;
        let begin = Instant::now();
        let output = node.host().jaco(&["apply", &project.jaco()])?;
        ensure!(
            output.status == 3,
            "{what}: code {} {}",
            output.status,
            output.stderr.chars().take(400).collect::<String>()
        );
        ensure!(begin.elapsed() < Duration::from_secs(10), "{what} took {:?}", begin.elapsed());
    }
    let many = Project::new(&web_jaco("many", 1).replace("replicas: 1", "replicas: 100000"), &web_compose("one"))?;
    let error = node.expect_error(&["apply", &many.jaco()], 3, "request_too_large")?;
    ensure!(error["details"]["limit"].is_string(), "{error}");
    ensure!(node.json(&["get", "deployments"])? == serde_json::json!([]));
    Ok(())
}
