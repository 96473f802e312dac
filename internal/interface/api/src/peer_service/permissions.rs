//! Lists which role may make each node-to-node call, and which role serves it. Does no I/O.
//!
//! The calls that a worker may make are also limited to its own records, files and images, by their handlers.

use jaco_types::{ErrorCode, NodeRole, UserError};

use self::Roles::{All, Managers, Workers};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Roles {
    Managers,
    Workers,
    All,
}

impl Roles {
    fn includes(self, role: NodeRole) -> bool {
        matches!((self, role), (All, _) | (Managers, NodeRole::Manager) | (Workers, NodeRole::Worker))
    }
}

const SERVICE: &str = "/jaco.v1.Internal/";

/// Each method with its callers and its servers. A method that is missing here is rejected, and a test fails.
const CALLS: &[(&str, Roles, Roles)] = &[
    ("Admit", Managers, Managers),
    ("Assignment", Workers, Managers),
    ("BackupPart", Managers, All),
    ("Build", Managers, All),
    ("BuilderStatus", Managers, All),
    ("BuiltImage", Managers, All),
    ("ChangeAddresses", Workers, Managers),
    ("CommandVolume", Managers, All),
    ("CommitMove", Workers, Managers),
    ("CompleteLogin", Managers, Managers),
    ("ComposeVolumes", Managers, All),
    ("ConfirmNode", Managers, All),
    ("CopyLogs", All, Managers),
    ("Diagnose", Managers, All),
    ("Exec", Managers, All),
    ("FetchBlobs", Managers, Managers),
    ("KeepImage", Managers, Managers),
    ("ListImages", Managers, All),
    ("ListVolumes", Managers, All),
    ("Logs", Managers, All),
    ("MeasureUsage", Managers, All),
    ("NodeStatus", Managers, All),
    ("OfferSandbox", Managers, All),
    ("Peer", Managers, Managers),
    ("PeerStream", Managers, Managers),
    ("PollGit", Managers, Managers),
    ("ProbeReplication", Managers, All),
    ("Propose", Workers, Managers),
    ("PruneImages", Managers, All),
    ("PurgeLogs", Managers, All),
    ("ReadBlob", All, Managers),
    ("ReadGitLog", Managers, Managers),
    ("ReadHistory", Managers, All),
    ("ReadImageBlob", All, Managers),
    ("ReadImageBlob", Managers, Workers),
    ("ReadIndex", Workers, Managers),
    ("ReadVitals", Managers, All),
    ("ReceiveVolume", All, All),
    ("Relocate", Managers, All),
    ("Replicas", Managers, All),
    ("ReportUpgrade", Workers, Managers),
    ("RoutesApplied", Managers, All),
    ("RunBackupTask", Managers, Managers),
    ("SearchLogs", Managers, All),
    ("ServeRepository", Managers, Managers),
    ("Session", All, All),
    ("SetLogLevel", Managers, All),
    ("SignNodeCert", All, Managers),
    ("TryConnection", Managers, All),
    ("Withdraw", All, All),
];

/// Checks that a node in the role `caller` may make this call to one in the role `server`.
pub(super) fn check(path: &str, caller: NodeRole, server: NodeRole) -> Result<(), UserError> {
    let method = path.strip_prefix(SERVICE).unwrap_or(path);
    let mut rows = CALLS.iter().filter(|(name, ..)| *name == method);
    if rows.any(|(_, callers, servers)| callers.includes(caller) && servers.includes(server)) {
        return Ok(());
    }
    let text = format!("a {caller} is not allowed to call {method:.64} on a {server}");
    Err(UserError::new(ErrorCode::PermissionDenied, text))
}

#[cfg(test)]
mod tests {
    use jaco_types::NodeRole::{Manager, Worker};

    use super::*;

    fn methods() -> impl Iterator<Item = &'static str> {
        jaco_proto::CALLS.iter().filter_map(|(path, _)| path.strip_prefix(SERVICE))
    }

    #[test]
    fn every_internal_call_is_listed() {
        let mut methods = Vec::from_iter(methods());
        methods.sort_unstable();
        let mut listed = Vec::from_iter(CALLS.iter().map(|(name, ..)| *name));
        listed.dedup();
        assert_eq!(listed, methods);
        assert!(check("/jaco.v1.Internal/New", Manager, Manager).is_err());
    }

    #[test]
    fn a_worker_makes_only_these_calls() {
        let allowed = |server| {
            let mut allowed = Vec::from_iter(methods().filter(|method| check(method, Worker, server).is_ok()));
            allowed.sort_unstable();
            allowed.join(" ")
        };
        let to_managers = "Assignment ChangeAddresses CommitMove CopyLogs Propose ReadBlob ReadImageBlob ReadIndex \
                           ReceiveVolume ReportUpgrade Session SignNodeCert Withdraw";
        assert_eq!([allowed(Manager), allowed(Worker)], [to_managers, "ReceiveVolume Session Withdraw"]);
    }
}
