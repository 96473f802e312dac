//! Defines the operator commands for a volume.

use jaco_proto::v1;
use jaco_types::{DeploymentName, Hostname};

use crate::frozen_backup::FrozenBackup;

/// An operator command for one volume on this node.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// The Docker volume name.
    pub volume: String,
    /// The operation to perform.
    pub verb: Verb,
    /// The operator's identity, which has already been authorized.
    pub identity: String,
}

impl Command {
    /// Returns all volumes that the command operates on.
    pub fn volumes(&self) -> Vec<String> {
        let others = match &self.verb {
            Verb::FrozenBackup(backup) => backup.other_volumes(),
            Verb::Backup | Verb::Restore(_) | Verb::Move(_) | Verb::Remove | Verb::CopyFromCompose(_) => &[],
        };
        std::iter::once(&self.volume).chain(others).cloned().collect()
    }
}

/// The operation that a command performs.
#[derive(Debug, Clone, PartialEq)]
pub enum Verb {
    /// Responds with an archive of the volume.
    Backup,
    /// Responds with archives of this and other volumes from the same point in time, without stopping any container.
    FrozenBackup(FrozenBackup),
    /// Replaces the volume's content with an archive.
    Restore(Restore),
    /// Moves the volume to the given node, along with its services and their other volumes.
    Move(Hostname),
    /// Deletes the volume.
    Remove,
    /// Creates the volume as a copy of this Docker Compose volume.
    CopyFromCompose(Box<v1::ComposeVolume>),
}

/// The options of a restore.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Restore {
    /// Whether to discard the replaced content instead of saving it.
    pub discards_content: bool,
    /// The deployment that the restore is for. If it does not exist yet, a missing volume is created for its first
    /// apply.
    pub deployment: Option<DeploymentName>,
}
