//! Waits until a newly joined node can reach the other nodes through the WireGuard mesh.

use std::time::Duration;

use jaco_proto::v1::{CheckMeshRequest, CheckMeshResponse};
use jaco_types::MESH_DETAIL;
use tokio::time::Instant;

use crate::invocation::Invocation;

/// Nodes exchange their keys through the cluster state. A WireGuard handshake that starts before the exchange is
/// retried after 5 s.
const MESH_TIMEOUT: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns why the mesh does not reach all `expected` nodes, or `None` if it does or the daemon cannot determine it.
/// Each path is tested with a ping, which covers both directions.
pub async fn problem(client: &jaco_client::Client, expected: &[&str], invocation: &Invocation<'_>) -> Option<String> {
    let deadline = Instant::now() + MESH_TIMEOUT;
    loop {
        let check =
            client.check_mesh(CheckMeshRequest { quick: true }, invocation.deadline(REQUEST_TIMEOUT)).await.ok()?;
        let problem = problem_in(&check, expected)?;
        if check.problems.contains_key(MESH_DETAIL) || Instant::now() >= deadline {
            return Some(problem);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn problem_in(check: &CheckMeshResponse, expected: &[&str]) -> Option<String> {
    if let Some(reason) = check.problems.get(MESH_DETAIL) {
        return Some(reason.clone());
    }
    let unresponsive =
        check.paths.iter().filter(|path| path.mtu.is_none() && expected.contains(&path.hostname.as_str()));
    let unresponsive = Vec::from_iter(unresponsive.map(|path| match path.endpoint.as_str() {
        "" => path.hostname.clone(),
        endpoint => format!("{} ({endpoint})", path.hostname),
    }));
    (!unresponsive.is_empty())
        .then(|| format!("no response from {}; firewalls must allow UDP in both directions", unresponsive.join(", ")))
}

#[cfg(test)]
mod tests {
    use jaco_proto::v1::MeshPath;

    use super::*;

    #[test]
    fn failed_device_and_unresponsive_expected_node_are_reported() {
        let path = |hostname: &str, mtu| MeshPath {
            hostname: hostname.into(),
            endpoint: "192.0.2.2:51820".into(),
            mtu,
            ..Default::default()
        };
        let mut check = CheckMeshResponse { paths: vec![path("a", Some(1420)), path("b", None)], ..Default::default() };
        assert_eq!(problem_in(&check, &["a"]), None);
        assert!(problem_in(&check, &["a", "b"]).unwrap().starts_with("no response from b (192.0.2.2:51820)"));
        check.problems.insert(MESH_DETAIL.into(), "port 51820 is taken".into());
        assert_eq!(problem_in(&check, &["a"]).as_deref(), Some("port 51820 is taken"));
    }
}
