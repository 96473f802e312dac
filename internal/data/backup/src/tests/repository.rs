//! Fakes restic with an in-memory repository.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use jaco_volumes::Call;
use serde_json::json;

use super::disk::MemoryDisk;
use crate::restic::failure;
use crate::{Access, Command, IoCounters, Restic, ResticOutput, SnapshotMetadata, time_text};

/// The duration of each command.
pub(super) const COMMAND_DELAY: Duration = Duration::from_secs(1);

/// Decides whether a command fails on a node.
pub(super) type Fault = fn(&str, &Command) -> bool;

#[derive(Default)]
pub(super) struct Repository {
    /// Empty until the repository exists.
    pub(super) passwords: BTreeSet<String>,
    /// The snapshots by ID, each with the content of its paths.
    pub(super) snapshots: BTreeMap<String, (SnapshotMetadata, BTreeMap<String, Vec<u8>>)>,
    /// A failed snapshot is still stored, as restic does when it cannot read a file.
    pub(super) fault: Option<Fault>,
    pub(super) has_stale_lock: bool,
    /// Volume content that cannot be read from any snapshot.
    pub(super) damaged: Option<Vec<u8>>,
    /// The snapshot that listings omit.
    pub(super) unreadable: Option<String>,
    snapshot_count: u32,
}

pub(super) struct MemoryRestic {
    pub(super) host: String,
    pub(super) disk: MemoryDisk,
    pub(super) repository: Arc<Mutex<Repository>>,
}

fn rejection(reason: &str) -> UserError {
    UserError::new(ErrorCode::RepositoryUnavailable, format!("the repository says: {reason}")).with("reason", reason)
}

impl Restic for MemoryRestic {
    fn run<'a>(
        &'a self,
        access: &'a Access,
        command: &'a Command,
        _: &'a (dyn Fn(IoCounters) + Sync),
    ) -> Call<'a, ResticOutput> {
        Box::pin(async move {
            tokio::time::sleep(COMMAND_DELAY).await;
            let mut repository = self.repository.lock().unwrap();
            let password = access.secrets.password.reveal().to_owned();
            if *command == Command::Init {
                repository.passwords.insert(password);
            } else if repository.passwords.is_empty() {
                return Err(failure::missing("the repository"));
            } else if !repository.passwords.contains(&password) {
                return Err(rejection("wrong_key"));
            }
            if repository.has_stale_lock && *command == Command::Lock {
                return Err(rejection("locked"));
            }
            if let Command::Fetch(id, wanted) = command {
                let content = |path| repository.snapshots[id].1.get(path);
                if wanted
                    .iter()
                    .any(|(_, path)| content(path).is_some_and(|found| Some(found) == repository.damaged.as_ref()))
                {
                    return Err(UserError { code: ErrorCode::BackupIncompatible, ..rejection("damaged") });
                }
            }
            let has_fault = repository.fault.is_some_and(|fault| fault(&self.host, command));
            let is_kept = matches!(command, Command::SaveVolumes(..) | Command::SaveCluster(..));
            if has_fault && !is_kept {
                return Err(rejection("other"));
            }
            let stdout = self.execute(&mut repository, command);
            let omission = repository.unreadable.as_ref().map(|id| format!("could not load snapshot {id}"));
            if has_fault {
                Err(rejection("unread"))
            } else {
                Ok(ResticOutput { output: stdout.to_string().into(), omission })
            }
        })
    }
}

impl MemoryRestic {
    fn execute(&self, repository: &mut Repository, command: &Command) -> serde_json::Value {
        let volumes = &mut self.disk.lock().volumes;
        let mut save = |label: &SnapshotMetadata, paths| {
            repository.snapshot_count += 1;
            repository.snapshots.insert(format!("{:04}", repository.snapshot_count), (label.clone(), paths));
        };
        match command {
            Command::SaveVolumes(saved, label) => {
                save(label, saved.iter().map(|(name, path)| (path.clone(), volumes[name].clone())).collect())
            }
            Command::SaveCluster(_, label) => {
                save(label, [(crate::restic::CLUSTER_PATH.to_owned(), Vec::new())].into())
            }
            Command::AddKey(password) => drop(repository.passwords.insert(password.reveal().to_owned())),
            Command::Snapshots => {
                let entry = |(id, (label, _)): (_, &(SnapshotMetadata, _))| json!({"id": id, "time": time_text(label.time_ms), "hostname": label.host, "tags": label.tags});
                let readable =
                    repository.snapshots.iter().filter(|(id, _)| Some(*id) != repository.unreadable.as_ref());
                return readable.map(entry).collect();
            }
            Command::Fetch(id, wanted) => volumes
                .extend(wanted.iter().map(|(name, path)| (name.clone(), repository.snapshots[id].1[path].clone()))),
            Command::Tag(ids, tag) => {
                ids.iter().for_each(|id| repository.snapshots.get_mut(id).unwrap().0.tags.push((*tag).to_owned()))
            }
            Command::Forget(ids) => repository.snapshots.retain(|id, _| !ids.contains(id)),
            Command::Unlock => repository.has_stale_lock = false,
            Command::Open
            | Command::Lock
            | Command::Init
            | Command::Unpack(..)
            | Command::DumpStore(..)
            | Command::Check
            | Command::Prune => {}
        }
        json!({"data_added": 7})
    }
}
