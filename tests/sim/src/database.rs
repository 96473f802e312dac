//! Simulates a database that continuously writes rows to its volume, and an operator who moves that volume between
//! nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_scheduler::intent::{self, ApplyRequest};
use jaco_state::{Store, View};
use jaco_testkit::{deployment_spec, service};
use jaco_types::{DeploymentSpec, Mount, NodeId, Requester, RevisionKind, VolumeName};
use jaco_volumes::{Command, Verb};

use crate::invariant::{Failure, Invariant};
use crate::membership::commit_with_retry;
use crate::random::Random;
use crate::versions::Workload;
use crate::world::World;

/// The name of the database's Docker volume.
pub(crate) const VOLUME: &str = "jaco_bank_data";

/// The state of a volume, as its node records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    InUse,
    Receiving,
    /// The volume is the source or the destination of a move.
    Moved,
}

/// The volume on one host. It survives daemon restarts and power failures.
pub(crate) struct Volume {
    /// One byte per row.
    pub(crate) rows: Vec<u8>,
    pub(crate) phase: Phase,
}

/// The volumes of all hosts, and the rows that they must contain.
#[derive(Default)]
pub(crate) struct Database(Mutex<Data>);

#[derive(Default)]
pub(crate) struct Data {
    pub(crate) volumes: BTreeMap<NodeId, Volume>,
    acknowledged: Vec<u8>,
    /// Number of moves that were reported as completed.
    pub(crate) moves: u64,
}

impl Database {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Data> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes each database container that has not stopped yet write a row. Fails if its volume lacks any earlier row.
pub(crate) fn write_rows(world: &World) -> Result<(), Failure> {
    for node in world.hosts_running(Workload::Database) {
        let Data { volumes, acknowledged, .. } = &mut *world.database.lock();
        let Some(volume) = volumes.get_mut(&node).filter(|volume| volume.rows == *acknowledged) else {
            let found = volumes.get(&node).map_or(0, |volume| volume.rows.len());
            let what = format!("the database runs on node {node} with {found} of {} rows", acknowledged.len());
            return Err(Invariant::NoRowLost.violated(what));
        };
        let [row, ..] = acknowledged.len().to_le_bytes();
        volume.rows.push(row);
        acknowledged.push(row);
    }
    Ok(())
}

/// Whether the database is running. Also true if the node with the current copy has been removed.
pub(crate) fn has_recovered(view: &View, world: &World) -> bool {
    let home = view.copies_of(VOLUME).find(|copy| !copy.writers.is_empty()).map(|copy| copy.node);
    home.filter(|home| view.version::<jaco_types::Node>(&home.to_string()).is_some() && !world.is_abandoned(*home))
        .is_none_or(|home| world.hosts_running(Workload::Database) == [home])
}

pub(crate) fn spec() -> DeploymentSpec {
    let (mut db, keys) = (service("database", 1), Vec::from_iter(VolumeName::new("data")));
    db.container.mounts.extend(keys.iter().cloned().map(|source| Mount::Volume {
        source,
        target: "/data".to_owned(),
        read_only: false,
        nocopy: false,
        subpath: None,
    }));
    let volumes = keys.into_iter().map(|key| (key, Default::default())).collect();
    DeploymentSpec { volumes, ..deployment_spec("bank", [("db", db)]) }
}

/// Applies the database once the cluster tracks volumes, and then keeps moving it until the future is dropped.
pub(crate) async fn operator(world: Arc<World>, random: Random) {
    let request = ApplyRequest {
        spec: Arc::new(spec()),
        jaco_yaml: String::new(),
        compose_yaml: String::new(),
        requester: Requester::local(),
        now_ms: 1,
        kind: RevisionKind::Apply,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    };
    loop {
        let Some(view) = world.any_store(&random).map(|store| store.view()).filter(View::records_volumes) else {
            tokio::time::sleep(random.millis(100, 500)).await;
            continue;
        };
        if view.active_spec(&request.spec.name).is_some() {
            move_volume(&world, &random, &view).await;
        } else {
            let plan = |view: &View| intent::apply(view, &request).map(|applied| Some(applied.transaction));
            commit_with_retry(&world, &random, "applies the database", plan).await;
        }
        tokio::time::sleep(random.millis(200, 2_000)).await;
    }
}

/// The operator's view may be stale, and some operators time out before the response arrives.
async fn move_volume(world: &World, random: &Random, view: &View) {
    let from = view.copies_of(VOLUME).find(|copy| !copy.writers.is_empty()).and_then(|copy| world.member(copy.node));
    let (Some(from), Some((to, _))) = (from, random.pick(&world.members())) else { return };
    let (volume, verb) = (VOLUME.to_owned(), Verb::Move(crate::host::hostname(to)));
    let responses = from.volumes.start(Command { volume, verb, identity: "local".to_owned() }, stream::empty().boxed());
    let max_wait = if random.percent(20) { random.millis(0, 600) } else { random.millis(5_000, 10_000) };
    let ended = tokio::time::timeout(max_wait, responses.try_for_each(|_| async { Ok(()) })).await;
    world.database.lock().moves += u64::from(matches!(ended, Ok(Ok(()))));
    let result = ended.map(|ended| ended.map_err(|error| error.code)).ok();
    world.trace.note(format_args!("an operator moves the database to node {to}: {result:?}"));
}
