//! Specifies who may make each call, independently of the rules under test.

use std::collections::BTreeMap;

/// Who may make each call. `viewer`, `deployer` and `admin` apply to both bearer tokens and client certificates.
/// `stranger` is an anonymous caller, and `cut-off` is an admin token on a node without a leader. The `sandbox` role
/// may make the anonymous calls, the `Sandboxes` calls, and `Tokens/GetOwn`.
const TABLE: &str = "
                        socket viewer deployer admin node stranger cut-off
Alerts/Add              yes    -      -        yes   -    -        -
Alerts/List             yes    yes    yes      yes   -    -        yes
Alerts/Remove           yes    -      -        yes   -    -        -
Alerts/Silence          yes    -      -        yes   -    -        -
Alerts/Test             yes    -      -        yes   -    -        -
Audit/Query             yes    yes    yes      yes   -    -        yes
Backups/Change          yes    -      -        yes   -    -        -
Backups/Init            yes    -      -        yes   -    -        -
Backups/List            yes    -      -        yes   -    -        -
Backups/Restore         yes    -      -        yes   -    -        -
Backups/Run             yes    -      -        yes   -    -        -
Backups/Status          yes    yes    yes      yes   -    -        yes
Blobs/Lacking           yes    -      yes      yes   -    -        -
Blobs/Replicate         yes    -      yes      yes   -    -        -
Blobs/Write             yes    -      yes      yes   -    -        -
Builds/Build            yes    -      yes      yes   -    -        -
Certificates/Add        yes    -      -        yes   -    -        -
Certificates/CreateAuthority yes    -      -        yes   -    -        -
Certificates/GetAuthority yes    yes    yes      yes   -    -        yes
Certificates/List       yes    yes    yes      yes   -    -        yes
Certificates/Remove     yes    -      -        yes   -    -        -
Certificates/Retry      yes    -      -        yes   -    -        -
Cluster/Backup          yes    -      -        yes   -    -        -
Cluster/GetUsage        yes    yes    yes      yes   -    -        yes
Cluster/Init            yes    -      -        -     -    -        -
Cluster/IssueJoinToken  yes    -      -        yes   -    -        -
Cluster/Join            yes    yes    yes      yes   yes  yes      yes
Cluster/NodeAcceptData  yes    -      -        yes   -    -        -
Cluster/NodeDrain       yes    -      -        yes   -    -        -
Cluster/NodeJoin        yes    -      -        -     -    -        -
Cluster/NodeList        yes    yes    yes      yes   -    -        yes
Cluster/NodeProgress    yes    yes    yes      yes   -    -        yes
Cluster/NodeRemove      yes    -      -        yes   -    -        -
Cluster/NodeReset       yes    -      -        -     -    -        -
Cluster/NodeUncordon    yes    -      -        yes   -    -        -
Cluster/NodeUpdate      yes    -      -        yes   -    -        -
Cluster/Readdress       yes    -      -        -     -    -        -
Cluster/RotateCa        yes    -      -        yes   -    -        -
Cluster/RotateKey       yes    -      -        yes   -    -        -
Cluster/Status          yes    yes    yes      yes   yes  yes      yes
Cluster/WatchNodeProgress yes  yes    yes      yes   -    -        yes
Deploy/Apply            yes    -      yes      yes   -    -        -
Deploy/ChangeServices   yes    -      yes      yes   -    -        -
Deploy/Delete           yes    -      yes      yes   -    -        -
Deploy/Exec             yes    -      yes      yes   -    -        -
Deploy/GetDeployment    yes    yes    yes      yes   -    -        yes
Deploy/GetDeployments   yes    yes    yes      yes   -    -        yes
Deploy/GetReplicas      yes    yes    yes      yes   -    -        yes
Deploy/GetRoute         yes    yes    yes      yes   -    -        yes
Deploy/GetRoutes        yes    yes    yes      yes   -    -        yes
Deploy/History          yes    yes    yes      yes   -    -        yes
Deploy/Logs             yes    yes    yes      yes   -    -        -
Deploy/PurgeLogs        yes    -      -        yes   -    -        -
Deploy/Rollback         yes    -      yes      yes   -    -        -
Deploy/Status           yes    yes    yes      yes   -    -        yes
Deploy/WatchStatus      yes    yes    yes      yes   -    -        yes
Failover/AddDnsName     yes    -      -        yes   -    -        -
Failover/AddFloatingIp  yes    -      -        yes   -    -        -
Failover/List           yes    yes    yes      yes   -    -        yes
Failover/LoginDns       yes    -      -        yes   -    -        -
Failover/LogoutDns      yes    -      -        yes   -    -        -
Failover/MoveFloatingIp yes    -      -        yes   -    -        -
Failover/RemoveDnsName  yes    -      -        yes   -    -        -
Failover/RemoveFloatingIp yes    -      -        yes   -    -        -
Git/Add                 yes    -      -        yes   -    -        -
Git/GetRuns             yes    yes    yes      yes   -    -        -
Git/List                yes    yes    yes      yes   -    -        yes
Git/Remove              yes    -      -        yes   -    -        -
Git/Set                 yes    -      -        yes   -    -        -
Git/Sync                yes    -      yes      yes   -    -        -
Images/Export           yes    -      -        yes   -    -        -
Images/List             yes    yes    yes      yes   -    -        yes
Images/Prune            yes    -      -        yes   -    -        -
Images/Push             yes    -      yes      yes   -    -        -
Images/Remove           yes    -      yes      yes   -    -        -
Internal/Admit          -      -      -        -     -    -        -
Internal/Assignment     -      -      -        -     -    -        -
Internal/BackupPart     -      -      -        -     -    -        -
Internal/Build          -      -      -        -     -    -        -
Internal/BuilderStatus  -      -      -        -     -    -        -
Internal/BuiltImage     -      -      -        -     -    -        -
Internal/ChangeAddresses -      -      -        -     -    -        -
Internal/CommandVolume  -      -      -        -     -    -        -
Internal/CommitMove     -      -      -        -     -    -        -
Internal/CompleteLogin  -      -      -        -     -    -        -
Internal/ComposeVolumes -      -      -        -     -    -        -
Internal/ConfirmNode    -      -      -        -     -    -        -
Internal/CopyLogs       -      -      -        -     -    -        -
Internal/Diagnose       -      -      -        -     -    -        -
Internal/Exec           -      -      -        -     -    -        -
Internal/FetchBlobs     -      -      -        -     -    -        -
Internal/KeepImage      -      -      -        -     -    -        -
Internal/ListImages     -      -      -        -     -    -        -
Internal/ListVolumes    -      -      -        -     -    -        -
Internal/Logs           -      -      -        -     -    -        -
Internal/MeasureUsage   -      -      -        -     -    -        -
Internal/NodeStatus     -      -      -        -     -    -        -
Internal/OfferSandbox   -      -      -        -     -    -        -
Internal/Peer           -      -      -        -     -    -        -
Internal/PeerStream     -      -      -        -     -    -        -
Internal/PollGit        -      -      -        -     -    -        -
Internal/ProbeReplication -    -      -        -     -    -        -
Internal/Propose        -      -      -        -     -    -        -
Internal/PruneImages    -      -      -        -     -    -        -
Internal/PurgeLogs      -      -      -        -     -    -        -
Internal/ReadBlob       -      -      -        -     -    -        -
Internal/ReadGitLog     -      -      -        -     -    -        -
Internal/ReadHistory    -      -      -        -     -    -        -
Internal/ReadImageBlob  -      -      -        -     -    -        -
Internal/ReadIndex      -      -      -        -     -    -        -
Internal/ReadVitals     -      -      -        -     -    -        -
Internal/ReceiveVolume  -      -      -        -     -    -        -
Internal/Relocate       -      -      -        -     -    -        -
Internal/Replicas       -      -      -        -     -    -        -
Internal/ReportUpgrade  -      -      -        -     -    -        -
Internal/RoutesApplied  -      -      -        -     -    -        -
Internal/RunBackupTask  -      -      -        -     -    -        -
Internal/SearchLogs     -      -      -        -     -    -        -
Internal/ServeRepository -      -      -        -     -    -        -
Internal/Session        -      -      -        -     -    -        -
Internal/SetLogLevel    -      -      -        -     -    -        -
Internal/SignNodeCert   -      -      -        -     yes  -        -
Internal/TryConnection  -      -      -        -     -    -        -
Internal/Withdraw       -      -      -        -     -    -        -
Monitoring/GetUsageHistory yes    yes    yes      yes   -    -        yes
Networks/CheckMesh      yes    -      -        yes   -    -        -
Networks/Create         yes    -      -        yes   -    -        -
Networks/ExplainConnection yes    -      yes      yes   -    -        -
Networks/List           yes    yes    yes      yes   -    -        yes
Networks/Remove         yes    -      -        yes   -    -        -
Node/Diagnose           yes    -      -        yes   -    -        -
Node/SetLogLevel        yes    -      -        yes   -    -        -
Node/Status             yes    yes    yes      yes   -    -        yes
NodeLabels/Change       yes    -      -        yes   -    -        -
NodeLabels/Get          yes    yes    yes      yes   -    -        yes
Reboots/Cancel          yes    -      -        yes   -    -        -
Reboots/Get             yes    yes    yes      yes   -    -        yes
Reboots/Start           yes    -      -        yes   -    -        -
Registry/List           yes    yes    yes      yes   -    -        yes
Registry/Login          yes    -      -        yes   -    -        -
Registry/Logout         yes    -      -        yes   -    -        -
Sandboxes/Create        yes    -      yes      yes   -    -        -
Sandboxes/Exec          yes    -      yes      yes   -    -        -
Sandboxes/Extend        yes    -      yes      yes   -    -        -
Sandboxes/Get           yes    -      yes      yes   -    -        -
Sandboxes/List          yes    yes    yes      yes   -    -        yes
Sandboxes/Logs          yes    yes    yes      yes   -    -        -
Sandboxes/Remove        yes    -      yes      yes   -    -        -
Sandboxes/Stop          yes    -      yes      yes   -    -        -
Scheduler/CommandRollout yes   -      yes      yes   -    -        -
Scheduler/Cordon        yes    -      -        yes   -    -        -
Scheduler/Explain       yes    yes    yes      yes   -    -        yes
Scheduler/RunJob        yes    -      yes      yes   -    -        -
Secrets/List            yes    yes    yes      yes   -    -        yes
Secrets/Remove          yes    -      yes      yes   -    -        -
Secrets/Set             yes    -      yes      yes   -    -        -
Settings/Get            yes    yes    yes      yes   -    -        yes
Settings/Set            yes    -      -        yes   -    -        -
Sso/Add                 yes    -      -        yes   -    -        -
Sso/Allow               yes    -      -        yes   -    -        -
Sso/BeginLogin          yes    yes    yes      yes   yes  yes      yes
Sso/Disallow            yes    -      -        yes   -    -        -
Sso/List                yes    -      -        yes   -    -        -
Sso/LogIn               yes    yes    yes      yes   yes  yes      yes
Sso/Remove              yes    -      -        yes   -    -        -
Tokens/EndLogins        yes    yes    yes      yes   -    -        -
Tokens/GetOwn           yes    yes    yes      yes   -    -        yes
Tokens/Issue            yes    -      -        yes   -    -        -
Tokens/IssueLink        yes    yes    yes      yes   -    -        -
Tokens/List             yes    -      -        yes   -    -        -
Tokens/Revoke           yes    -      -        yes   -    -        -
Upgrades/Begin          yes    -      -        -     -    -        -
Upgrades/Finish         yes    -      -        -     -    -        -
Upgrades/Get            yes    -      -        yes   -    -        -
Upgrades/Request        yes    -      -        yes   -    -        -
Volumes/Backup          yes    -      -        yes   -    -        -
Volumes/BackupFrozen    yes    -      -        yes   -    -        -
Volumes/Choose          yes    -      -        yes   -    -        -
Volumes/CopyFromCompose yes    -      -        yes   -    -        -
Volumes/List            yes    yes    yes      yes   -    -        yes
Volumes/Move            yes    -      -        yes   -    -        -
Volumes/Remove          yes    -      -        yes   -    -        -
Volumes/Restore         yes    -      -        yes   -    -        -
Watch/Subscribe         yes    yes    yes      yes   -    -        yes
";

/// Returns whether each call is allowed, keyed by call and column.
pub(super) fn table() -> BTreeMap<String, BTreeMap<&'static str, bool>> {
    let mut lines =
        TABLE.lines().filter(|line| !line.is_empty()).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let columns = lines.next().unwrap();
    lines
        .map(|row| {
            assert_eq!(row.len(), columns.len() + 1, "{row:?}");
            let mut cells =
                BTreeMap::from_iter(columns.iter().copied().zip(row[1..].iter().map(|cell| *cell == "yes")));
            cells.insert("sandbox", cells["stranger"] || row[0].starts_with("Sandboxes/") || row[0] == "Tokens/GetOwn");
            (format!("/jaco.v1.{}", row[0]), cells)
        })
        .collect()
}
