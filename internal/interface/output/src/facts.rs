//! Defines the JSON and YAML output of commands whose text output is one sentence or one table. Times are RFC 3339.

use serde::Serialize;

/// The output of `backup --dir`.
#[derive(Serialize)]
pub struct BackupSet {
    pub path: String,
    pub volumes: usize,
    pub removed: usize,
}

/// The output of `backup schedule` on a node that has a schedule.
#[derive(Serialize)]
pub struct BackupSchedule {
    pub at: String,
    pub scheduled: bool,
    pub directory: String,
    pub next: Option<String>,
    pub newest: Option<String>,
    pub failed: bool,
}

/// The output of `backup schedule` on a node that has no schedule.
#[derive(Default, Serialize)]
pub struct NoBackupSchedule {
    pub at: String,
    pub scheduled: bool,
}

/// The output of `cluster upgrade`.
#[derive(Serialize)]
pub struct UpgradedNodes {
    pub nodes: Vec<UpgradedNode>,
}

#[derive(Serialize)]
pub struct UpgradedNode {
    pub hostname: String,
    pub from: String,
    pub to: String,
}

/// The output of `explain` for a replica.
#[derive(Serialize)]
pub struct Placement {
    pub replica_id: String,
    pub host: Option<String>,
    pub reasons: Vec<String>,
    pub nodes: Vec<NodeFit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<super::autoscaling::Autoscaling>,
}

#[derive(Serialize)]
pub struct NodeFit {
    pub hostname: String,
    pub fits: bool,
    pub reason: Option<String>,
    pub remedy: Option<String>,
}

/// The output of `job list` for deployments.
#[derive(Serialize)]
pub struct Jobs {
    pub jobs: Vec<JobFacts>,
}

#[derive(Serialize)]
pub struct JobFacts {
    pub deployment: String,
    pub name: String,
    pub pre_deploy: bool,
    pub schedule: Option<String>,
    pub time_zone: Option<String>,
    pub next_run_at: Option<String>,
    pub runs: Vec<RunFacts>,
}

/// The output of `job list` for one job.
#[derive(Serialize)]
pub struct Runs {
    pub runs: Vec<RunFacts>,
}

#[derive(Serialize)]
pub struct RunFacts {
    pub number: u32,
    pub state: String,
    pub trigger: String,
    pub revision: u64,
    pub reason: String,
    pub host: Option<String>,
    pub replica_id: String,
    pub created_at: String,
    pub ended_at: Option<String>,
}

/// The output of `job run --no-wait`.
#[derive(Serialize)]
pub struct StartedRun {
    pub run: u32,
}

/// The output of `logs purge`.
#[derive(Serialize)]
pub struct PurgedLogs {
    /// The number of lines that contained the text. Absent if all lines were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lines: Option<u64>,
}

/// The output of `node cordon`.
#[derive(Serialize)]
pub struct Cordoned {
    pub hostname: String,
    pub schedulable: bool,
}

/// The output of `node accept-data` and `node reset`.
#[derive(Serialize)]
pub struct NamedNode {
    pub hostname: String,
}

/// The output of `node label`.
#[derive(Serialize)]
pub struct Labels {
    pub labels: Vec<Label>,
}

#[derive(Serialize)]
pub struct Label {
    pub name: String,
    pub value: String,
}

/// The output of `port-forward`.
#[derive(Serialize)]
pub struct Forwarding {
    pub address: String,
}

/// The output of `ui`.
#[derive(Serialize)]
pub struct DashboardLink {
    pub url: String,
}

/// The output of `ui --log-out`.
#[derive(Serialize)]
pub struct EndedLogins {
    pub ended: u32,
}

/// The output of `registry list`.
#[derive(Serialize)]
pub struct Logins {
    pub credentials: Vec<Login>,
}

/// The output of `registry login`.
#[derive(Serialize)]
pub struct Login {
    pub registry: String,
    pub username: String,
    pub updated_at: String,
}

/// The output of `registry logout`.
#[derive(Serialize)]
pub struct Logout {
    pub registry: String,
    pub removed: bool,
}

/// The output of `rollout pause`, `resume` and `abort`.
#[derive(Serialize)]
pub struct RolloutChanged {
    pub deployment: String,
    pub state: &'static str,
}

/// The output of `secret list`.
#[derive(Serialize)]
pub struct Secrets {
    pub secrets: Vec<SecretFacts>,
}

#[derive(Serialize)]
pub struct SecretFacts {
    pub name: String,
    pub updated_at: String,
    pub deployments: Vec<String>,
}

/// The output of `secret set` and `rotate`.
#[derive(Serialize)]
pub struct SecretStored {
    pub secret: String,
    pub restarted: Vec<String>,
}

/// The output of `secret remove`.
#[derive(Serialize)]
pub struct SecretRemoved {
    pub secret: String,
}

/// The output of `volume list`.
#[derive(Serialize)]
pub struct Volumes {
    pub volumes: Vec<VolumeFacts>,
    pub missing: Vec<VolumeFacts>,
    pub replaced: Vec<VolumeFacts>,
    pub replicated: Vec<crate::replicated_volume::ReplicatedVolumeFacts>,
}

/// The output of `cluster readdress`.
#[derive(Serialize)]
pub struct Readdressed {
    /// The address of each node that was found.
    pub found: std::collections::BTreeMap<String, String>,
    pub missing: Vec<String>,
}

/// The output of `volume prune`.
#[derive(Serialize)]
pub struct Pruned {
    pub volumes: Vec<VolumeFacts>,
    pub dry_run: bool,
}

/// The output of `volume inspect`.
#[derive(Serialize)]
pub struct VolumeFacts {
    pub volume: String,
    pub host: String,
    pub services: Vec<String>,
    pub engine_name: String,
    pub mountpoint: String,
    pub kept_files: Vec<String>,
    pub state: String,
    pub generation: u64,
    pub kind: String,
    pub bytes: Option<u64>,
    /// The time range of the writes that exist only in a diverged copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diverged_from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub diverged_until: Option<String>,
}

/// The output of `volume backup`, `restore`, `move`, `remove`, `use` and `start-empty`.
#[derive(Serialize)]
pub struct VolumeDone {
    pub volume: String,
    pub host: String,
}

/// The output of `image list`.
#[derive(Serialize)]
pub struct Images {
    pub images: Vec<ImageFacts>,
    pub nodes: Vec<ImageStoreFacts>,
}

/// `image outdated`.
#[derive(Serialize)]
pub struct OutdatedImages {
    pub images: Vec<ImageFacts>,
}

/// An image in `image list`.
#[derive(Serialize)]
pub struct ImageFacts {
    pub image: String,
    pub digest: String,
    pub source: String,
    pub architectures: Vec<String>,
    pub copies: Vec<String>,
    pub users: Vec<ImageUserFacts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pushed_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lookup_error: Option<String>,
}

/// A service that uses an image, or used it in an earlier revision.
#[derive(Serialize)]
pub struct ImageUserFacts {
    pub deployment: String,
    pub service: String,
    pub revisions: Vec<u64>,
    pub active: bool,
}

/// The image store of a node.
#[derive(Serialize)]
pub struct ImageStoreFacts {
    pub hostname: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The output of `image prune`.
#[derive(Serialize)]
pub struct ImagePrune {
    pub dry_run: bool,
    pub nodes: Vec<PrunedNode>,
    pub tags: Vec<String>,
}

/// The output of `image remove`.
#[derive(Serialize)]
pub struct RemovedImage {
    pub image: String,
}

/// The output of `push`.
#[derive(Serialize)]
pub struct Push {
    pub image: String,
    pub digest: String,
    pub layers: usize,
    pub sent_layers: usize,
    pub sent_bytes: u64,
}

/// What `image prune` removed on a node.
#[derive(Serialize)]
pub struct PrunedNode {
    pub hostname: String,
    pub names: Vec<String>,
    pub blobs: u64,
    pub bytes: u64,
    pub cache_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
