//! Turns the daemon's test of the WireGuard mesh into check results, without side effects.

use jaco_proto::v1::check_mesh_response::Device;
use jaco_proto::v1::{CheckMeshResponse, MeshPath};
use jaco_types::{ErrorCode, UserError};

use super::report::{Check, Severity};

fn check(name: &str, result: Severity, details: impl Into<String>, fix: Option<String>) -> Check {
    Check { name: name.to_owned(), result, details: details.into(), fix }
}

/// Returns the mesh checks. `has_device` is whether this host has `jaco0`. Without that device and without a response,
/// the host is not a node yet.
pub fn mesh_checks(response: Result<CheckMeshResponse, UserError>, has_device: bool) -> Vec<Check> {
    let response = match response {
        Ok(response) => response,
        Err(error) if !has_device || error.code == ErrorCode::ClusterUninitialized => return Vec::new(),
        Err(error) => {
            let fix = format!(
                "{}. Without kernel WireGuard, no traffic reaches other nodes while jacod is stopped",
                error.message
            );
            return vec![check("mesh", Severity::Warning, "not tested: jacod is not responding", Some(fix))];
        }
    };
    // A node is unconfirmed if it has a new address and no other node responds, so it might be a clone. It has not
    // started to set up its network, so skip the other checks, which would be misleading.
    if let Some(reason) = response.problems.get("unconfirmed") {
        return vec![check("unconfirmed", Severity::Missing, "see below", Some(reason.clone()))];
    }
    let device = match response.device() {
        Device::Unspecified => None,
        Device::Kernel => Some(check("mesh", Severity::Ok, "kernel WireGuard", None)),
        Device::Userspace => {
            let fix = "traffic between nodes stops while jacod is stopped. If `modprobe wireguard` works, switch to \
                       kernel WireGuard with `ip link delete jaco0`";
            Some(check("mesh", Severity::Warning, "userspace WireGuard in jacod", Some(fix.to_owned())))
        }
    };
    let isolation = (!response.problems.contains_key("isolation"))
        .then(|| check("isolation", Severity::Ok, "table inet jaco is active", None));
    let problems = response.problems.iter().map(|(name, reason)| {
        let severity = if name == "host_firewall" { Severity::Warning } else { Severity::Missing };
        check(name, severity, "see below", Some(reason.clone()))
    });
    isolation.into_iter().chain(problems).chain(device).chain(response.paths.iter().map(path)).collect()
}

fn path(path: &MeshPath) -> Check {
    let host = &path.hostname;
    let name = format!("mesh {host}");
    match path.mtu {
        Some(mtu) => {
            let speed =
                path.bits_per_second.map(|bits| format!(", over {} Mbit/s", bits / 1_000_000)).unwrap_or_default();
            let millis = path.round_trip_micros as f64 / 1000.0;
            check(&name, Severity::Ok, format!("encrypted, {millis:.1} ms, MTU {mtu}{speed}"), None)
        }
        None if path.endpoint.is_empty() => {
            let fix = "the WireGuard mesh starts when all nodes run a version that supports it; see `jaco node list`";
            check(&name, Severity::Warning, "not in the WireGuard mesh yet", Some(fix.to_owned()))
        }
        None => {
            let fix = format!(
                "check that jacod is running on {host}, and that firewalls allow UDP traffic to {}",
                path.endpoint
            );
            check(&name, Severity::Missing, "no response", Some(fix))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconfirmed_node_reports_no_other_checks() {
        let response = CheckMeshResponse {
            problems: [("unconfirmed".to_owned(), "it has a new address".to_owned())].into(),
            paths: vec![MeshPath { hostname: "b".into(), endpoint: "192.0.2.2:51820".into(), ..Default::default() }],
            ..Default::default()
        };
        let only = check("unconfirmed", Severity::Missing, "see below", Some("it has a new address".into()));
        assert_eq!(mesh_checks(Ok(response), false), [only]);
    }
}
