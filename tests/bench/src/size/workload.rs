//! Writes the projects that run on a cluster of a given size.
//!
//! Services, routes and replicas scale with the node count, so a node has the same number of networks and replicas at
//! every size.

use jaco_lab::Project;

/// The name of the deployment that is changed.
pub(super) const SMALL: &str = "small";
/// Replicas of the large deployments per node.
pub(super) const REPLICAS_PER_NODE: usize = DEPLOYMENTS * REPLICAS_PER_SERVICE;
const DEPLOYMENTS: usize = 4;
const REPLICAS_PER_SERVICE: usize = 5;

/// Returns the large deployments. Each has as many services as the cluster has nodes.
pub(super) fn large(nodes: usize) -> anyhow::Result<Vec<Project>> {
    let settings = format!("replicas: {REPLICAS_PER_SERVICE}");
    (1..=DEPLOYMENTS).map(|number| project(&format!("large{number}"), nodes, &settings, "", 0)).collect()
}

/// Returns one deployment for each worker. Its replicas may run on any worker except `spared`.
pub(super) fn for_workers(workers: usize, spared: &str) -> anyhow::Result<Vec<Project>> {
    let settings = format!("replicas: {REPLICAS_PER_SERVICE}");
    let constraints = format!("node.role == worker, node.hostname != {spared}");
    let services = REPLICAS_PER_NODE / REPLICAS_PER_SERVICE;
    (1..=workers).map(|number| project(&format!("app{number:04}"), services, &settings, &constraints, 0)).collect()
}

/// Returns the small deployment, with one replica on this host. A different `value` replaces its container.
pub(super) fn small(host: &str, value: usize) -> anyhow::Result<Project> {
    project(SMALL, 1, &format!("replicas: 1, placement: hosts, hosts: [{host}]"), "", value)
}

/// With a health check, the daemon trusts Docker's health status, and neither waits for the container nor connects to
/// it.
fn project(
    deployment: &str,
    services: usize,
    settings: &str,
    constraints: &str,
    value: usize,
) -> anyhow::Result<Project> {
    let (mut entries, mut routes, mut compose) = (String::new(), String::new(), "services:\n".to_owned());
    for number in 1..=services {
        let name = format!("web{number}");
        entries += &format!("  - {{name: {name}, {settings}}}\n");
        routes += &format!("  - {{domain: {name}.{deployment}.test, service: {name}, port: 8080, tls: off}}\n");
        compose += &format!("  {name}:\n    image: registry.test/web:1\n    pull_policy: never\n");
        compose += &format!("    environment: {{VALUE: v{value}}}\n");
        compose += &format!("    deploy: {{placement: {{constraints: [{constraints}]}}}}\n");
        compose += "    healthcheck: {test: [CMD, /healthy], interval: 10s}\n";
    }
    Project::new(&format!("deployment: {deployment}\nservices:\n{entries}routes:\n{routes}"), &compose)
}
