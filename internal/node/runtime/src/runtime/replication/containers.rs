//! Carries out an agent's orders for the containers on its volume.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_guard::ControlGroups;
use jaco_replication::{Containers, Workload};
use jaco_state::BoxFuture;
use jaco_types::ReplicatedVolume;
use tokio::time::timeout;

use super::worker::Worker;
use crate::files::gates::Gate;
use crate::runtime::shutdown::Shutdown;

/// Docker may block on the volume, whose I/O is suspended until the containers have been killed.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);
/// A process may fork between being listed and being killed.
const KILL_ROUNDS: usize = 3;

impl Containers for Worker {
    fn workload(&self) -> Workload {
        self.gate().workload()
    }

    fn is_shutting_down(&self) -> bool {
        matches!(*self.shared.shutdown.borrow(), Shutdown::Complete { .. })
    }

    fn start(&self) {
        self.update_gate(Gate::open);
        self.wake.notify_one();
    }

    /// Waits for backups and restores, which would keep a volume mounted while its services are stopped. The services may
    /// have other volumes.
    fn stop(&self) {
        let (view, deployment) = (self.shared.store.view(), self.record().map(|record| record.deployment));
        let is_related = |other: &&ReplicatedVolume| {
            other.holds_data()
                && other.pair.primary.node == self.shared.node
                && Some(&other.deployment) == deployment.as_ref()
        };
        let locks = view.list().filter(is_related).map(|other| self.files().command_locks.try_lock(&other.volume));
        if let Some(_command_locks) = locks.collect::<Option<Vec<_>>>() {
            self.update_gate(Gate::close);
            self.wake.notify_one();
        }
    }

    fn kill(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            // If this fails, the last known answer stands.
            drop(timeout(ENGINE_TIMEOUT, self.find_docker_volume()).await);
            self.update_gate(Gate::close);
            self.wake.notify_one();
            let Gate { is_linked, users, starts, .. } = self.gate();
            if !is_linked {
                return Ok(());
            }
            let engine = &self.files().engine;
            // Docker also knows the helpers, and the containers that an operator has started.
            let listed =
                timeout(ENGINE_TIMEOUT, engine.containers_mounting(&self.volume)).await.ok().and_then(Result::ok);
            if listed.is_none() && users.is_none() {
                return Err(io::Error::other("Docker is not responding, so the volume's containers are unknown"));
            }
            let ids = BTreeSet::from_iter(listed.into_iter().flatten().chain(users.into_iter().flatten()));
            let kill_processes = |ids: BTreeSet<String>| {
                let list = Vec::from_iter(ids.iter().map(String::as_str));
                let is_certain = (0..KILL_ROUNDS).all(|_| ControlGroups::kill_with_certainty(&list));
                (ids, is_certain)
            };
            let (ids, is_certain) = tokio::task::spawn_blocking(move || kill_processes(ids)).await?;
            // This covers processes that the daemon cannot see. Docker waits for them to exit, which they may not yet.
            drop(timeout(ENGINE_TIMEOUT, join_all(ids.iter().map(|id| engine.kill(id, "SIGKILL")))).await);
            if !is_certain {
                return Err(io::Error::other(
                    "jacod cannot see or signal the containers' processes, so it waits for Docker",
                ));
            }
            if starts == 0 {
                self.update_gate(|gate| {
                    gate.users.get_or_insert_default();
                    gate.killed.extend(ids);
                });
            }
            Ok(())
        })
    }
}
