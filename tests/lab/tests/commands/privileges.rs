//! Tests that a deployer cannot gain host access.

use anyhow::Context;
use jaco_lab::Project;

use super::fixture::Fixture;
use crate::support::cluster::check_error;

/// Settings that grant host access are rejected with a specific error. A harmless bind mount is accepted.
pub(crate) fn a_deployer_gets_no_access_to_the_host(fixture: &mut Fixture) -> anyhow::Result<()> {
    let cluster = fixture.cluster();
    let host = cluster.host(1);
    let fingerprint = cluster.init_output["ca_fingerprint"].as_str().context("no fingerprint")?.to_owned();
    let issued = host.jaco_json(&["token", "issue", "--name", "ci", "--role", "deployer"])?;
    let token = issued["token"].as_str().context("no token")?.to_owned();
    let server = format!("{}:7000", host.address());
    let apply = |name: &str, line: &str| {
        let jaco = format!("deployment: {name}\nservices:\n  - name: one\n    replicas: 0\n");
        let compose = format!("services:\n  one:\n    image: jaco.test/web:1\n    pull_policy: never\n    {line}\n");
        let project = Project::new(&jaco, &compose)?;
        let remote = ["-o", "json", "--server", &server, "--token", &token, "--ca-fingerprint", &fingerprint];
        host.jaco(&[&remote[..], &["apply", &project.jaco()]].concat())
    };
    for (name, line, exit, code) in [
        ("bind", "volumes: [\"/:/host:ro\"]", 5, "privilege_denied"),
        ("socket", "volumes: [\"/var/run/docker.sock:/docker.sock\"]", 5, "privilege_denied"),
        ("capabilities", "cap_add: [ALL]", 5, "privilege_denied"),
        ("processes", "pid: host", 5, "privilege_denied"),
        ("device", "devices: [\"/dev/kmsg:/dev/kmsg\"]", 5, "privilege_denied"),
        ("namespace", "network_mode: host", 5, "privilege_denied"),
    ] {
        check_error(&apply(name, line)?, exit, &[code]).with_context(|| format!("{line} by a deployer"))?;
    }
    apply("clock", "volumes: [\"/etc/localtime:/etc/localtime:ro\"]")?.ok()?;
    Ok(())
}
