//! Defines the record for a *copy*: the data of one volume on one node.
//!
//! The volume may be a named volume, an anonymous volume, a host path, or a project file (a bind mount with a relative
//! path) that a container has modified.
//!
//! These records enforce one invariant: **a container starts only on a current copy** ([`CopyState::Valid`]), which is
//! one that no other copy has superseded. If that copy is missing, the replica waits and reports the recovery options.
//! It starts on an empty volume only if an operator explicitly chooses that.

mod owner;
mod stored;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::owner::{DataOwner, OwnedData, OwnerIndex};
use crate::{BlobId, DeploymentName, DeploymentSpec, NodeId, ReplicaDesired, ServiceName, VolumeName, time_text};

/// A volume on one node. The record outlives services, revisions, deployments and the node, until an operator removes
/// or abandons the copy. A volume has several current copies if several replicas write to it, each on its own node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "stored::StoredCopy", into = "stored::StoredCopy")]
pub struct VolumeCopy {
    /// The Docker volume name. A project file gets a random name in the same format as an anonymous volume.
    pub volume: String,
    /// The node.
    pub node: NodeId,
    /// The deployment that created the copy. If this disagrees with the Docker volume's label, the next backup corrects
    /// it.
    pub deployment: DeploymentName,
    /// What the copy stores, depending on its kind: the volume's key in the compose file, the project directory, the
    /// host path, or the [`DataOwner`].
    pub source: String,
    /// The kind of data.
    pub kind: CopyKind,
    /// Whether containers may start on the copy.
    pub state: CopyState,
    /// Numbers the volume's copies in the order in which they became current; 0 unless the copy [was
    /// selected](Self::was_chosen).
    pub generation: u64,
    /// Whether a container or a restore has had write access, so that an empty volume cannot replace the copy.
    pub is_written: bool,
    /// The archive of project files that the node last extracted into the copy (its seed).
    pub seed: Option<BlobId>,
    /// The replicas that own the data, whether or not they are running. Empty if the copy is superseded. Also empty if
    /// no replica with a numeric index is known to have used it.
    pub writers: BTreeSet<Writer>,
}

/// The kind of data that a [`VolumeCopy`] represents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyKind {
    /// A named volume that the cluster created.
    Named,
    /// A volume with `external: true`. The node omits it from its list of volumes.
    External,
    /// The source of a bind mount.
    HostPath,
    /// An anonymous volume or a modified project file. The [`DataOwner`] is the only entry in `writers`, until its
    /// containers stop mounting the data.
    Unnamed(DataOwner),
}

/// Whether containers may start on a [`VolumeCopy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    /// The copy is current: containers may start on it.
    Valid,
    /// The cluster was restored from a backup, and this copy has not been restored from the backup repository yet. Even
    /// global services and those with `reschedule: always` wait for it.
    AwaitsRestore,
    /// Another copy has superseded this one, for example after a move. No container starts on it.
    Outdated,
    /// Superseded by a copy that lacks some of this one's writes. Since feature level 8; at lower levels, such a copy
    /// is treated as outdated.
    Diverged(Divergence),
}

/// The time range of the writes that exist only in a diverged copy, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// The time of the backup that replaced the copy. `None` if no common state is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<u64>,
    /// When the copy was abandoned, or when its node was marked down if that was earlier.
    pub until_ms: u64,
}

impl std::fmt::Display for Divergence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let from = self.from_ms.map(|from_ms| format!("from {} ", time_text(from_ms))).unwrap_or_default();
        write!(f, "writes {from}until {} that no other copy has", time_text(self.until_ms))
    }
}

impl Divergence {
    /// Returns the advice for the diverged copy with this name and host. It never suggests deleting the copy.
    pub fn advice(name: &str, host: &str) -> String {
        format!(
            "`jaco volume open {name} --node {host} --as NAME` runs this copy in a separate deployment, and `jaco \
             volume backup {name} FILE --node {host}` backs it up"
        )
    }
}

/// Whether a name has the format that Docker generates for anonymous volumes: 64 hexadecimal digits.
pub fn is_random_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A replica that writes to a copy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Writer {
    /// The replica's deployment.
    pub deployment: DeploymentName,
    /// The replica's service.
    pub service: ServiceName,
    /// The replica index.
    pub number: u32,
}

impl VolumeCopy {
    /// The prefix of [`VolumeCopy::name_of_host_path`].
    pub const HOST_PATH_PREFIX: &str = "jaco-path-";

    /// Returns the key of a copy. The keys of one volume's copies sort together.
    pub fn key_of(volume: &str, node: NodeId) -> String {
        format!("{volume}/{node}")
    }

    /// The generation of a copy that was imported from Docker Compose. An operator selected that copy, so even services
    /// that mount the volume read-only must run on its node.
    pub const COMPOSE_IMPORT_GENERATION: u64 = 1;

    /// Creates a current copy that nothing has written to yet.
    pub fn new(volume: String, node: NodeId, deployment: DeploymentName, source: String) -> Self {
        VolumeCopy {
            volume,
            node,
            deployment,
            source,
            kind: CopyKind::Named,
            state: CopyState::Valid,
            generation: 0,
            is_written: false,
            seed: None,
            writers: BTreeSet::new(),
        }
    }

    /// Like [`Self::new`], but for an anonymous volume or a writable file mount.
    pub fn unnamed(volume: String, node: NodeId, deployment: DeploymentName, owner: DataOwner) -> Self {
        let source = format!("{}-{}:{}", owner.service, owner.index, owner.data.path());
        VolumeCopy { kind: CopyKind::Unnamed(owner), ..VolumeCopy::new(volume, node, deployment, source) }
    }

    /// Creates a record of a host path that a container has mounted on this node. If the path is missing later, it is
    /// not recreated.
    pub fn of_host_path(path: &str, node: NodeId, deployment: DeploymentName) -> Self {
        let copy = VolumeCopy::new(VolumeCopy::name_of_host_path(path), node, deployment, path.to_owned());
        VolumeCopy { is_written: true, kind: CopyKind::HostPath, ..copy }
    }

    /// Returns the synthetic volume name for a host path record.
    pub fn name_of_host_path(path: &str) -> String {
        format!("{}{}", VolumeCopy::HOST_PATH_PREFIX, crate::store_key(path))
    }

    /// Whether this is a host path record.
    pub fn is_host_path(&self) -> bool {
        self.kind == CopyKind::HostPath
    }

    /// Whether the data was created outside the cluster, so that the node omits it from its list of volumes.
    pub fn is_external(&self) -> bool {
        matches!(self.kind, CopyKind::External | CopyKind::HostPath)
    }

    /// Returns the owner of an anonymous volume or a project file.
    pub fn owner(&self) -> Option<&DataOwner> {
        match &self.kind {
            CopyKind::Unnamed(owner) => Some(owner),
            CopyKind::Named | CopyKind::External | CopyKind::HostPath => None,
        }
    }

    /// Whether another copy has superseded this one.
    pub fn is_superseded(&self) -> bool {
        match self.state {
            CopyState::Valid | CopyState::AwaitsRestore => false,
            CopyState::Outdated | CopyState::Diverged(_) => true,
        }
    }

    /// Returns the divergence, if the copy is diverged.
    pub fn divergence(&self) -> Option<Divergence> {
        match self.state {
            CopyState::Diverged(divergence) => Some(divergence),
            CopyState::Valid | CopyState::AwaitsRestore | CopyState::Outdated => None,
        }
    }

    /// Whether the state is [`CopyState::AwaitsRestore`].
    pub fn awaits_restore(&self) -> bool {
        self.state == CopyState::AwaitsRestore
    }

    /// Whether the scheduler or an operator selected this as the current copy. Otherwise its node has merely reported
    /// it.
    pub fn was_chosen(&self) -> bool {
        self.generation > 0
    }

    /// Returns the record of an anonymous volume or a project file after its owner has mounted it.
    pub fn attached(self) -> Self {
        let writer = |owner: &DataOwner| Writer {
            deployment: self.deployment.clone(),
            service: owner.service.clone(),
            number: owner.index.number().unwrap_or(0),
        };
        VolumeCopy { writers: self.owner().into_iter().map(writer).collect(), ..self.clone() }
    }

    /// Whether the replica is one of the copy's writers.
    pub fn is_written_by(&self, replica: &ReplicaDesired) -> bool {
        self.writers.iter().any(|writer| {
            writer.deployment == replica.deployment
                && writer.service == replica.service
                && replica.index.number() == Some(writer.number)
        })
    }

    /// Whether the copy represents [`OwnedData::Unknown`], which no container can mount.
    pub fn has_unknown_path(&self) -> bool {
        self.owner().is_some_and(|owner| owner.data == OwnedData::Unknown)
    }

    /// Whether the copy is a project file.
    pub fn is_file(&self) -> bool {
        self.owner().is_some_and(|owner| owner.data.is_file())
    }

    /// Whether this is an anonymous volume or a project file that the replica would mount. Always false for a job run,
    /// which inherits no data.
    pub fn is_mounted_by(&self, spec: &DeploymentSpec, replica: &ReplicaDesired) -> bool {
        self.owner().is_some_and(|owner| owner.index == OwnerIndex::from(replica.index.clone()))
            && !replica.is_run()
            && self.belongs_to_service(spec, &replica.service)
    }

    /// Whether this is an anonymous volume or a project file that the service would mount, in the replica with the
    /// owner's index.
    ///
    /// A file is identified by its project path, so a renamed service still finds it. An anonymous volume is identified
    /// by its service, so no other service can inherit it.
    pub fn belongs_to_service(&self, spec: &DeploymentSpec, service: &ServiceName) -> bool {
        let Some(owner) = self.owner().filter(|owner| self.deployment == spec.name && !owner.index.is_run()) else {
            return false;
        };
        let OwnedData::File(path) = &owner.data else { return owner.service == *service };
        let writes = |name: &ServiceName| {
            let mut mounts = spec.services.get(name).into_iter().flat_map(|service| service.container.project_mounts());
            mounts.any(|mount| mount.source == *path && !mount.read_only)
        };
        writes(service) && (owner.service == *service || !writes(&owner.service))
    }

    /// Whether this copy and `other` are alternatives for the same replica. Their Docker names may differ, because an
    /// anonymous volume that was started empty has a new name.
    pub fn is_alternative_to(&self, other: &VolumeCopy) -> bool {
        self.volume == other.volume
            || (self.owner().is_some() && self.kind == other.kind && self.deployment == other.deployment)
    }

    /// Like [`Self::new`], but for a volume in a spec.
    pub fn of_spec(spec: &DeploymentSpec, key: &VolumeName, node: NodeId) -> Self {
        let copy =
            VolumeCopy::new(spec.engine_volume(key), node, spec.name.clone(), spec.volume_source(key).to_owned());
        let is_external = spec.volumes.get(key).is_some_and(|volume| volume.external);
        VolumeCopy { kind: if is_external { CopyKind::External } else { CopyKind::Named }, ..copy }
    }

    /// Returns the name that `jaco volume` commands accept, such as `shop/db`.
    pub fn name(&self) -> String {
        if self.is_host_path() { self.source.clone() } else { format!("{}/{}", self.deployment, self.source) }
    }

    /// Returns the record after another copy has superseded this one.
    pub fn superseded(&self) -> Self {
        VolumeCopy { state: CopyState::Outdated, writers: BTreeSet::new(), ..self.clone() }
    }

    /// Returns the reason why containers cannot start on the copy, or `None` if they can. `exists` is whether the
    /// copy's data is still on the node.
    pub fn unusable_reason(&self, exists: bool) -> Option<String> {
        let name = self.name();
        if let Some(writes) = self.divergence() {
            Some(format!(
                "the copy of volume {name} on this node has diverged: it contains {writes}; {}",
                Divergence::advice(&name, "NODE")
            ))
        } else if self.is_superseded() {
            Some(format!(
                "the copy of volume {name} on this node is outdated; use it anyway with `jaco volume use {name} \
                 --node NODE`, or delete it with `jaco volume remove`"
            ))
        } else {
            (self.is_written && !exists).then(|| {
                format!("volume {name} contained data but is missing from its node; {}", self.recovery_options())
            })
        }
    }

    /// Returns what an operator can do if the copy is missing.
    pub fn recovery_options(&self) -> String {
        let name = self.name();
        if self.has_unknown_path() {
            return format!(
                "the backup records only that the replica had anonymous volumes or modified files; after `jaco \
                 volume start-empty {name}`, the replica uses the volumes that `jaco volume list` shows for it, and \
                 any other volumes start empty"
            );
        }
        if self.is_host_path() {
            return format!(
                "put the data at the same host path on a node and run `jaco volume use {name} --node NODE`, or run \
                 `jaco volume start-empty {name}`"
            );
        }
        format!(
            "restore it with `jaco volume restore {name} FILE --node NODE`, switch to another copy with `jaco \
             volume use {name} --node NODE`, or run `jaco volume start-empty {name}`"
        )
    }
}

impl DeploymentSpec {
    /// Returns the part of a volume's name that follows `<deployment>/` in commands.
    pub fn volume_source<'a>(&'a self, key: &'a VolumeName) -> &'a str {
        let volume = self.volumes.get(key);
        let path = volume.and_then(|volume| Some(volume.project.as_ref()?.path.as_str()));
        path.or_else(|| volume?.literal_name.as_deref().map(crate::declared_volume_name)).unwrap_or(key.as_str())
    }

    /// Whether the Docker volume itself stores the data: it is neither external, nor a mount of a network share or a
    /// host path.
    pub fn is_self_contained_volume(&self, key: &VolumeName) -> bool {
        self.volumes.get(key).is_none_or(|volume| !volume.external && volume.driver_opts.is_empty())
    }
}

/// The maximum time that a backup may freeze (pause) containers. It is shorter than the ingress's one-minute timeout
/// for a replica that is not accepting data.
pub const MAX_FREEZE: std::time::Duration = std::time::Duration::from_secs(50);
