//! Runs the `pre_backup` commands of a volume's running replicas, to prepare it for a backup.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::UserError;

use super::Runtime;
use crate::error::FileError;
use crate::plan::NodeRecords;

/// Dumping a large database takes a long time.
const PRE_BACKUP_TIMEOUT: Duration = Duration::from_hours(6);

impl Runtime {
    /// Runs the `pre_backup` commands of each running replica on these volumes once. Returns whether there were any.
    pub async fn run_pre_backup(&self, volumes: &[String]) -> Result<bool, UserError> {
        let view = self.shared.store.view();
        let records = NodeRecords::read(&view, self.shared.node);
        let mut has_run = false;
        let mounting = volumes.iter().flat_map(|volume| records.mounting(volume));
        let replicas = BTreeMap::from_iter(mounting.map(|wanted| (&wanted.desired.id, wanted)));
        for wanted in replicas.into_values() {
            let running = records
                .committed
                .get(&wanted.desired.id)
                .filter(|observed| observed.state == jaco_types::ReplicaState::Running);
            let Some(container) = running.and_then(|observed| observed.container_id.as_ref()) else { continue };
            let spec = self
                .shared
                .runner
                .specs
                .decrypt(&wanted.desired.deployment, wanted.desired.revision)
                .map_err(FileError::Decryption)?;
            let commands = spec
                .services
                .get(&wanted.desired.service)
                .map_or(&[][..], |service| &service.container.hooks.pre_backup);
            // Do not include the command's output, because a dump may print anything.
            let id = &wanted.desired.id;
            let with_replica = |error: UserError| UserError {
                message: format!(
                    "replica {id}: {}; to see why, run the command in `jaco exec -it {id} sh`",
                    error.message
                ),
                ..error
            };
            self.shared
                .runner
                .files
                .pre_backups
                .run(self.engine(), container, commands, PRE_BACKUP_TIMEOUT)
                .await
                .map_err(|error| with_replica(error.into()))?;
            has_run |= !commands.is_empty();
        }
        Ok(has_run)
    }
}
