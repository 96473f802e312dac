//! Prepares project files (uploaded by `jaco apply`), the volumes seeded from them, and secrets before a container
//! starts.
//!
//! [`layout`] defines the directories, a [`StateFile`] records what each of them contains, and a [`helper`] container
//! performs the writes. Nothing here needs a leader, except the first start on a volume whose move was interrupted.

mod anonymous_data;
pub(crate) mod cached;
mod changed_files;
mod copies;
pub(crate) mod data_mounts;
pub(crate) mod freezer;
pub(crate) mod gates;
pub(crate) mod helper;
pub(crate) mod host_paths;
pub(crate) mod layout;
pub(crate) mod links;
mod maintenance;
mod provide;
pub(crate) mod replaced;
mod secrets;
pub(crate) mod staging;
pub(crate) mod state_file;
pub(crate) mod tool;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jaco_project_store::Blobs;
use jaco_state::Store;
use jaco_task::KeyedLock;
use jaco_types::{NodeId, UserError, label};

use crate::engine::{Container, Engine};
use crate::specs::SpecDecryptor;
pub use layout::Layout;
pub(crate) use provide::LifecycleStage;
use state_file::StateFile;

/// The maximum number of preserved (container-modified) files listed in a replica's status report.
const MAX_LISTED_FILES: usize = 10;

/// The settings for project files and secrets. With the default value, a replica that mounts any files fails.
#[derive(Default)]
pub struct FileOptions {
    /// The directories on this node.
    pub layout: Layout,
    /// The path of the daemon binary, which helper containers run.
    pub executable: PathBuf,
    /// The Docker socket, which the freezer (the helper container that pauses containers for a backup) mounts.
    pub engine_socket: PathBuf,
    /// The store of project file archives.
    pub blobs: Option<Arc<Blobs>>,
    /// Stores the copies of replicated volumes.
    pub storage: Option<Arc<dyn jaco_replication::Storage>>,
}

/// Manages the files of this node's replicas.
pub(crate) struct Files {
    pub(crate) options: FileOptions,
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) specs: Arc<dyn SpecDecryptor>,
    pub(crate) node: NodeId,
    /// Locks a [`layout::Location`] while its content or state file changes.
    pub(crate) write_locks: KeyedLock,
    /// Locks a volume during a backup, restore, move or removal.
    pub(crate) command_locks: KeyedLock,
    pub(crate) pre_backups: crate::hooks::PreBackups,
    /// Whether all existing Docker volumes have been reported once.
    pub(crate) has_listed_volumes: AtomicBool,
    /// The latest result for [`jaco_types::HostPaths::compose_projects`].
    pub(crate) compose_projects: tokio::sync::Mutex<Option<host_paths::ComposeProjects>>,
    pub(crate) uptime_hours: replaced::UptimeHours,
    pub(crate) cached_copies: cached::CachedCopies,
    pub(crate) gates: gates::Gates,
}

impl Files {
    /// Returns the containers that mount a volume, excluding helper containers.
    pub(crate) async fn users_of(&self, volume: &str) -> Result<Vec<Container>, UserError> {
        let mut containers = Vec::new();
        for id in self.engine.containers_mounting(volume).await? {
            containers.extend(self.engine.inspect(&id).await?.filter(|found| found.label(label::HELPER).is_empty()));
        }
        Ok(containers)
    }

    /// Fills in [`Container::files`].
    pub(crate) async fn describe(&self, container: &mut Container) {
        let layout = &self.options.layout;
        for (source, location) in
            container.sources.clone().iter().filter_map(|source| Some((source, layout.location_of(source)?)))
        {
            let state_file = StateFile::read(layout, &location).await.ok().flatten().unwrap_or_default();
            container.files.preserved_files.extend(
                state_file.kept_paths().take(MAX_LISTED_FILES.saturating_sub(container.files.preserved_files.len())),
            );
            if let layout::Location::Directory(directory) = location {
                container.sources.remove(source);
                container.files.has_changed_copy |= state_file.is_changed_copy(&directory);
                if state_file.copy_stamp.is_some() || state_file.name.is_some() {
                    container.files.copies.insert(directory.clone());
                }
                container.files.copy_names.extend(state_file.name);
                container.files.directories.insert(directory);
            }
        }
    }
}
