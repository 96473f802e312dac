//! Lists every API call: who may make it, what it requires from the cluster, and whether it streams.

/// Which callers may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Anyone. The handler verifies a secret in the request, or reveals almost nothing to an anonymous caller.
    Anyone,
    /// Callers on the control socket.
    Socket,
    /// Nodes, even with an expired certificate.
    Node,
    /// No caller: this call is served only on the node-to-node port.
    Nobody,
    /// Viewers. Served from this node's applied state, so it requires no leader.
    Read,
    /// Viewers, but only on a node that has a leader, because otherwise it may have missed a revocation. Used for logs
    /// and dashboard logins.
    WithLeader,
    /// Every role, including `sandbox`. In all other respects like [`Rule::Read`].
    ReadOwn,
    /// Every role, including `sandbox`. In all other respects like [`Rule::WithLeader`].
    OwnWithLeader,
    /// The `sandbox` role, and deployers.
    UseSandboxes,
    /// Deployers.
    Deploy,
    /// Admins.
    Administer,
}

/// How a call treats a scoped token (one that is restricted to certain deployments) whose role allows the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scoping {
    /// The call is rejected before its handler runs.
    Rejected,
    /// The request names a deployment, which the handler first passes to `Identity::check_deployment`.
    Named,
    /// The handler responds as if only the token's deployments existed.
    Filtered,
    /// The call does not involve any deployment.
    Open,
}

/// Every API call, sorted by path. A call that is missing here is not served, and a test fails.
pub(crate) const CALLS: &[(&str, Rule, Scoping)] = &[
    ("/jaco.v1.Alerts/Add", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Alerts/List", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Alerts/Remove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Alerts/Silence", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Alerts/Test", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Audit/Query", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Backups/Change", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Backups/Init", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Backups/List", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Backups/Restore", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Backups/Run", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Backups/Status", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Blobs/Lacking", Rule::Deploy, Scoping::Filtered),
    ("/jaco.v1.Blobs/Replicate", Rule::Deploy, Scoping::Filtered),
    ("/jaco.v1.Blobs/Write", Rule::Deploy, Scoping::Filtered),
    ("/jaco.v1.Builds/Build", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Certificates/Add", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Certificates/CreateAuthority", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Certificates/GetAuthority", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Certificates/List", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Certificates/Remove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Certificates/Retry", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/Backup", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/GetUsage", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Cluster/Init", Rule::Socket, Scoping::Rejected),
    ("/jaco.v1.Cluster/IssueJoinToken", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/Join", Rule::Anyone, Scoping::Open),
    ("/jaco.v1.Cluster/NodeAcceptData", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeDrain", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeJoin", Rule::Socket, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeList", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Cluster/NodeProgress", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeRemove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeReset", Rule::Socket, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeUncordon", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/NodeUpdate", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/Readdress", Rule::Socket, Scoping::Rejected),
    ("/jaco.v1.Cluster/RotateCa", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/RotateKey", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Cluster/Status", Rule::Anyone, Scoping::Filtered),
    ("/jaco.v1.Cluster/WatchNodeProgress", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Deploy/Apply", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Deploy/ChangeServices", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Deploy/Delete", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Deploy/Exec", Rule::Deploy, Scoping::Filtered),
    ("/jaco.v1.Deploy/GetDeployment", Rule::Read, Scoping::Named),
    ("/jaco.v1.Deploy/GetDeployments", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Deploy/GetReplicas", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Deploy/GetRoute", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Deploy/GetRoutes", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Deploy/History", Rule::Read, Scoping::Named),
    ("/jaco.v1.Deploy/Logs", Rule::WithLeader, Scoping::Named),
    ("/jaco.v1.Deploy/PurgeLogs", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Deploy/Rollback", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Deploy/Status", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Deploy/WatchStatus", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Failover/AddDnsName", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Failover/AddFloatingIp", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Failover/List", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Failover/LoginDns", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Failover/LogoutDns", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Failover/MoveFloatingIp", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Failover/RemoveDnsName", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Failover/RemoveFloatingIp", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Git/Add", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Git/GetRuns", Rule::WithLeader, Scoping::Named),
    ("/jaco.v1.Git/List", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Git/Remove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Git/Set", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Git/Sync", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Images/Export", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Images/List", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Images/Prune", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Images/Push", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Images/Remove", Rule::Deploy, Scoping::Filtered),
    ("/jaco.v1.Internal/Admit", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Assignment", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/BackupPart", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Build", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/BuilderStatus", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/BuiltImage", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ChangeAddresses", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/CommandVolume", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/CommitMove", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/CompleteLogin", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ComposeVolumes", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ConfirmNode", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/CopyLogs", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Diagnose", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Exec", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/FetchBlobs", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/KeepImage", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ListImages", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ListVolumes", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Logs", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/MeasureUsage", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/NodeStatus", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/OfferSandbox", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Peer", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/PeerStream", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/PollGit", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ProbeReplication", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Propose", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/PruneImages", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/PurgeLogs", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReadBlob", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReadGitLog", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReadHistory", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReadImageBlob", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReadIndex", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReadVitals", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReceiveVolume", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Relocate", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Replicas", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ReportUpgrade", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/RoutesApplied", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/RunBackupTask", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/SearchLogs", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/ServeRepository", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Session", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/SetLogLevel", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/SignNodeCert", Rule::Node, Scoping::Rejected),
    ("/jaco.v1.Internal/TryConnection", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Internal/Withdraw", Rule::Nobody, Scoping::Rejected),
    ("/jaco.v1.Monitoring/GetUsageHistory", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Networks/CheckMesh", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Networks/Create", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Networks/ExplainConnection", Rule::Deploy, Scoping::Filtered),
    ("/jaco.v1.Networks/List", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Networks/Remove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Node/Diagnose", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Node/SetLogLevel", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Node/Status", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.NodeLabels/Change", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.NodeLabels/Get", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Reboots/Cancel", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Reboots/Get", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Reboots/Start", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Registry/List", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Registry/Login", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Registry/Logout", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Sandboxes/Create", Rule::UseSandboxes, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/Exec", Rule::UseSandboxes, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/Extend", Rule::UseSandboxes, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/Get", Rule::UseSandboxes, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/List", Rule::ReadOwn, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/Logs", Rule::OwnWithLeader, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/Remove", Rule::UseSandboxes, Scoping::Filtered),
    ("/jaco.v1.Sandboxes/Stop", Rule::UseSandboxes, Scoping::Filtered),
    ("/jaco.v1.Scheduler/CommandRollout", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Scheduler/Cordon", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Scheduler/Explain", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Scheduler/RunJob", Rule::Deploy, Scoping::Named),
    ("/jaco.v1.Secrets/List", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Secrets/Remove", Rule::Deploy, Scoping::Rejected),
    ("/jaco.v1.Secrets/Set", Rule::Deploy, Scoping::Rejected),
    ("/jaco.v1.Settings/Get", Rule::Read, Scoping::Rejected),
    ("/jaco.v1.Settings/Set", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Sso/Add", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Sso/Allow", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Sso/BeginLogin", Rule::Anyone, Scoping::Open),
    ("/jaco.v1.Sso/Disallow", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Sso/List", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Sso/LogIn", Rule::Anyone, Scoping::Open),
    ("/jaco.v1.Sso/Remove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Tokens/EndLogins", Rule::WithLeader, Scoping::Open),
    ("/jaco.v1.Tokens/GetOwn", Rule::ReadOwn, Scoping::Open),
    ("/jaco.v1.Tokens/Issue", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Tokens/IssueLink", Rule::WithLeader, Scoping::Open),
    ("/jaco.v1.Tokens/List", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Tokens/Revoke", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Upgrades/Begin", Rule::Socket, Scoping::Rejected),
    ("/jaco.v1.Upgrades/Finish", Rule::Socket, Scoping::Rejected),
    ("/jaco.v1.Upgrades/Get", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Upgrades/Request", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/Backup", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/BackupFrozen", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/Choose", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/CopyFromCompose", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/List", Rule::Read, Scoping::Filtered),
    ("/jaco.v1.Volumes/Move", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/Remove", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Volumes/Restore", Rule::Administer, Scoping::Rejected),
    ("/jaco.v1.Watch/Subscribe", Rule::Read, Scoping::Rejected),
];

/// Returns the rule for a call, or `None` if the call does not exist.
pub(crate) fn rule(path: &str) -> Option<Rule> {
    row(path).map(|(_, rule, _)| *rule)
}

/// Returns whether scoped tokens are rejected for this call, as they are for every path that is not in the table.
pub(crate) fn rejects_scoped_tokens(path: &str) -> bool {
    row(path).is_none_or(|(.., scoping)| *scoping == Scoping::Rejected)
}

fn row(path: &str) -> Option<&'static (&'static str, Rule, Scoping)> {
    CALLS.get(CALLS.binary_search_by_key(&path, |(name, ..)| name).ok()?)
}

/// What a call requires from the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// Nothing: the call neither reads nor changes the cluster state.
    Nothing,
    /// This node's applied state. Without a quorum it may be stale, and the response is marked accordingly.
    View,
    /// A quorum: the call makes a change, or must see every acknowledged change.
    Quorum,
}

/// Returns what a call requires from the cluster. This follows from its rule, except for the calls listed here.
pub(crate) fn requirement(path: &str, rule: Rule) -> Requirement {
    match path {
        "/jaco.v1.Cluster/Join"
        | "/jaco.v1.Sso/LogIn"
        | "/jaco.v1.Tokens/EndLogins"
        | "/jaco.v1.Tokens/IssueLink"
        | "/jaco.v1.Upgrades/Begin"
        | "/jaco.v1.Upgrades/Finish" => Requirement::Quorum,
        "/jaco.v1.Cluster/Status"
        | "/jaco.v1.Tokens/List"
        | "/jaco.v1.Sso/List"
        | "/jaco.v1.Networks/CheckMesh"
        | "/jaco.v1.Networks/ExplainConnection" => Requirement::View,
        "/jaco.v1.Node/Diagnose" | "/jaco.v1.Node/SetLogLevel" | "/jaco.v1.Node/Status" => Requirement::Nothing,
        _ => match rule {
            Rule::UseSandboxes | Rule::Deploy | Rule::Administer => Requirement::Quorum,
            Rule::Read | Rule::ReadOwn => Requirement::View,
            Rule::Anyone | Rule::Socket | Rule::Node | Rule::Nobody | Rule::WithLeader | Rule::OwnWithLeader => {
                Requirement::Nothing
            }
        },
    }
}

/// The calls with a streaming response. Their callers are reauthorized while the stream is open.
pub(crate) const STREAMS: &[&str] = &[
    "/jaco.v1.Audit/Query",
    "/jaco.v1.Backups/Init",
    "/jaco.v1.Backups/List",
    "/jaco.v1.Backups/Restore",
    "/jaco.v1.Backups/Run",
    "/jaco.v1.Builds/Build",
    "/jaco.v1.Cluster/Backup",
    "/jaco.v1.Cluster/WatchNodeProgress",
    "/jaco.v1.Deploy/Exec",
    "/jaco.v1.Deploy/Logs",
    "/jaco.v1.Deploy/WatchStatus",
    "/jaco.v1.Images/Export",
    "/jaco.v1.Images/Push",
    "/jaco.v1.Sandboxes/Exec",
    "/jaco.v1.Sandboxes/Logs",
    "/jaco.v1.Volumes/Backup",
    "/jaco.v1.Volumes/BackupFrozen",
    "/jaco.v1.Volumes/CopyFromCompose",
    "/jaco.v1.Volumes/Move",
    "/jaco.v1.Volumes/Remove",
    "/jaco.v1.Volumes/Restore",
    "/jaco.v1.Watch/Subscribe",
];

/// The calls that also have a streaming request.
pub(crate) const UPLOADS: &[&str] = &[
    "/jaco.v1.Builds/Build",
    "/jaco.v1.Deploy/Exec",
    "/jaco.v1.Images/Push",
    "/jaco.v1.Sandboxes/Exec",
    "/jaco.v1.Volumes/Restore",
];
