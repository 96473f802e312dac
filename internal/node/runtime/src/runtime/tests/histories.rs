//! Tests random event sequences on a node's volumes: written data is deleted or overwritten only on request, and empty
//! anonymous volumes are removed.
//!
//! The runtime and the files helper are real. A "row" is a file in a volume's directory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_state::Transaction;
use jaco_types::{ClusterMeta, Mount, ReplicaDesired, UserError, VolumeCopy, VolumeName, is_random_name, label};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tokio::time::{Instant, sleep};

use super::helpers;
use super::*;

/// Each image declares a volume at `/<image name>`.
const IMAGES: [&str; 2] = ["data", "moved"];

type Rows = BTreeSet<String>;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// An apply or a rollback. A different service name means a rename.
    Apply {
        service: &'static str,
        image: &'static str,
        has_named_volume: bool,
    },
    /// Removes all replicas, as scaling to 0, `stop` and `delete` do.
    RemoveReplicas,
    /// Each running container writes a row to each of its volumes.
    Write,
    Crash,
    RestartDaemon,
    /// Runs one pass of the daemon's maintenance loops for files and idle volumes.
    Maintain,
    Hour,
    Backup(Index),
    /// Restores the last backup.
    Restore {
        volume: Index,
        discards: bool,
        is_interrupted: bool,
    },
    Remove(Index),
    Prune,
}

/// Generates events, each with the milliseconds until the next one, which may arrive while the node is still working.
fn events() -> impl Strategy<Value = Vec<(Event, u64)>> {
    let apply = (select(&["db", "postgres"][..]), select(&IMAGES[..]), any::<bool>());
    let restore = (any::<Index>(), prop::bool::weighted(0.2), prop::bool::weighted(0.2));
    let event = prop_oneof![
        6 => apply.prop_map(|(service, image, has_named_volume)| Event::Apply { service, image, has_named_volume }),
        2 => Just(Event::RemoveReplicas),
        5 => Just(Event::Write),
        1 => Just(Event::Crash),
        1 => Just(Event::RestartDaemon),
        5 => Just(Event::Maintain),
        1 => Just(Event::Hour),
        2 => any::<Index>().prop_map(Event::Backup),
        3 => restore.prop_map(|(volume, discards, is_interrupted)| Event::Restore { volume, discards, is_interrupted }),
        1 => any::<Index>().prop_map(Event::Remove),
        1 => Just(Event::Prune),
    ];
    prop::collection::vec((event, select(&[1, 300, 5_000, 15_000][..])), 20..50)
}

struct History {
    fixture: Fixture,
    dir: tempfile::TempDir,
    started: Instant,
    /// The rows that each volume must contain. Only a command that names the volume removes any.
    written: BTreeMap<String, Rows>,
    backup: Option<(Bytes, Rows)>,
    /// The volumes of interrupted restores. The node may still complete those, so it keeps the volumes even if they are
    /// empty.
    interrupted: BTreeSet<String>,
}

impl History {
    fn new() -> Self {
        let (dir, started) = (tempfile::tempdir().unwrap(), Instant::now());
        let fixture = Fixture::with(|options| options.files.layout.files = dir.path().join("files"));
        let cluster = fixture.bench.store.view().cluster().unwrap().clone();
        let cluster = ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster };
        fixture.bench.store.commit(Transaction::new("test").put(cluster).clone()).unwrap();
        let mut state = fixture.engine.state();
        state.helper = Some(helpers::below(dir.path().to_owned()));
        for image in IMAGES {
            state.images.push(image.to_owned());
            state.image_volumes.insert(image.to_owned(), vec![format!("/{image}")]);
        }
        drop(state);
        History { fixture, dir, started, written: BTreeMap::new(), backup: None, interrupted: BTreeSet::new() }
    }

    /// Returns the rows in each Docker volume.
    fn disk(&self) -> BTreeMap<String, Rows> {
        let rows = |directory: &str| {
            let files = std::fs::read_dir(directory).into_iter().flatten();
            files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect()
        };
        let state = self.fixture.engine.state();
        state.volumes.values().map(|volume| (volume.name.clone(), rows(&volume.mountpoint))).collect()
    }

    /// Returns the volumes that `volume list` shows: either the regular ones, or those with replaced content.
    async fn listed(&self, is_replaced: bool) -> Vec<String> {
        let volumes = self.fixture.runtime.volumes().await.unwrap().into_iter().map(|listed| listed.volume);
        volumes.filter(|volume| volume.replaced_at_ms().is_some() == is_replaced).map(|volume| volume.name).collect()
    }

    async fn pick(&self, index: Index) -> Option<String> {
        let listed = self.listed(false).await;
        (!listed.is_empty()).then(|| index.get(&listed).clone())
    }

    fn remove_replicas(&self, except: &str) {
        let view = self.fixture.bench.store.view();
        for replica in view.list::<ReplicaDesired>().filter(|replica| replica.service.as_str() != except) {
            self.fixture.bench.drop_replica(replica.id.as_str());
        }
    }

    fn apply(&self, name: &str, image: &str, has_named_volume: bool, revision: u64) {
        let (mut service, source) = (testing::service(image), VolumeName::new("log").unwrap());
        let mount = Mount::Volume { source, target: "/log".to_owned(), read_only: false, nocopy: false, subpath: None };
        service.container.mounts.extend(has_named_volume.then_some(mount));
        let desired =
            ReplicaDesired { generation: revision, attempt: revision, ..testing::desired("shop", name, &service) };
        self.remove_replicas(name);
        self.fixture.bench.want(testing::deployment("shop", [(name, service)]), revision, vec![desired]);
    }

    fn write(&mut self, row: &str) {
        let state = &mut *self.fixture.engine.state();
        for container in state.containers.values().filter(|container| container.is_up()) {
            for name in container.anonymous_volumes.values().chain(&container.sources) {
                let Some(volume) = state.volumes.get_mut(name) else { continue };
                std::fs::write(helpers::directory(self.dir.path(), volume).join(row), row).unwrap();
                self.written.entry(name.clone()).or_default().insert(row.to_owned());
            }
        }
    }

    async fn restart_daemon(&mut self) {
        let fixture = &mut self.fixture;
        fixture.tasks.shutdown().await;
        let fresh = Options::for_test(fixture.engine.clone(), fixture.bench.store.clone(), NODE);
        let mut options = Options { clock: Arc::new(TokioClock(self.started)), ..fresh };
        options.files.layout.files = self.dir.path().join("files");
        fixture.runtime = Arc::new(Runtime::new(options));
        fixture.run();
    }

    async fn maintain(&self) {
        self.fixture.runtime.maintain_files().await.unwrap();
        self.fixture.runtime.maintain_idle_volumes().await.unwrap();
    }

    async fn back_up(&mut self, name: &str) {
        let mut volume = self.fixture.runtime.open_volume(name).await.unwrap();
        let chunks: Vec<_> = volume.pack().await.unwrap().try_collect().await.unwrap();
        self.backup = Some((chunks.concat().into(), self.disk()[name].clone()));
    }

    async fn restore(&mut self, name: String, discards: bool, is_interrupted: bool) {
        let Some((archive, rows)) = self.backup.clone() else { return };
        let (runtime, earlier) = (&self.fixture.runtime, self.listed(true).await);
        let mut volume = runtime.open_volume(&name).await.unwrap();
        let _lock = runtime.write_lock(std::slice::from_ref(&name), |_| {}).await.unwrap();
        if !discards {
            volume.save_content().await.unwrap();
        }
        let cut = is_interrupted.then(|| Err(UserError::new(ErrorCode::Unreachable, "the client is gone")));
        let restored = volume.restore(stream::iter([Ok(archive)].into_iter().chain(cut)).boxed()).await;
        assert_eq!(restored.is_err(), is_interrupted, "{restored:?}");
        if is_interrupted {
            self.interrupted.insert(name);
            return;
        }
        let replaced = self.written.insert(name, rows).unwrap_or_default();
        if !discards && !replaced.is_empty() {
            let saved = self.listed(true).await.into_iter().find(|saved| !earlier.contains(saved));
            self.written.insert(saved.expect("the replaced content is listed"), replaced);
        }
    }

    /// Removes a volume unless a container mounts it, which Docker would reject.
    async fn remove(&mut self, name: &str) {
        let is_mounted = self.fixture.engine.state().containers.values().any(|container| {
            container.anonymous_volumes.values().chain(&container.sources).any(|mounted| mounted == name)
        });
        if !is_mounted && self.fixture.runtime.remove_volume(name).await.is_ok() {
            let mut forget = Transaction::new("test");
            forget.delete::<VolumeCopy>(VolumeCopy::key_of(name, NODE));
            self.fixture.bench.store.commit(forget).unwrap();
            self.written.remove(name);
        }
    }

    async fn handle(&mut self, event: Event, step: u64) {
        match event {
            Event::Apply { service, image, has_named_volume } => self.apply(service, image, has_named_volume, step),
            Event::RemoveReplicas => self.remove_replicas(""),
            Event::Write => self.write(&step.to_string()),
            Event::Crash => ["shop-db-0", "shop-postgres-0"].into_iter().for_each(|id| self.fixture.engine.exit(id, 1)),
            Event::RestartDaemon => self.restart_daemon().await,
            Event::Maintain => self.maintain().await,
            Event::Hour => tokio::time::advance(Duration::from_hours(1)).await,
            Event::Backup(volume) => {
                let Some(name) = self.pick(volume).await else { return };
                self.back_up(&name).await;
            }
            Event::Restore { volume, discards, is_interrupted } => {
                let Some(name) = self.pick(volume).await else { return };
                self.restore(name, discards, is_interrupted).await;
            }
            Event::Remove(volume) => {
                let Some(name) = self.pick(volume).await else { return };
                self.remove(&name).await;
            }
            Event::Prune => {
                let anonymous = self.listed(false).await.into_iter().filter(|name| is_random_name(name));
                for name in anonymous.chain(self.listed(true).await) {
                    self.remove(&name).await;
                }
            }
        }
    }

    fn assert_nothing_is_lost(&self, step: u64) {
        let disk = self.disk();
        for (name, rows) in self.written.iter().filter(|(_, rows)| !rows.is_empty()) {
            assert_eq!(disk.get(name), Some(rows), "{name} after step {step}");
        }
    }

    async fn run(mut self, events: Vec<(Event, u64)>) {
        let end = [(Event::RemoveReplicas, 60_000), (Event::Maintain, 1), (Event::Maintain, 1)];
        for (step, (event, delay_ms)) in (1..).zip(events.into_iter().chain(end)) {
            self.handle(event, step).await;
            // Docker removes a helper container when it exits.
            self.fixture.engine.state().containers.retain(|_, container| container.label(label::HELPER).is_empty());
            sleep(Duration::from_millis(delay_ms)).await;
            self.assert_nothing_is_lost(step);
        }
        let listed = [self.listed(false).await, self.listed(true).await].concat();
        for (name, rows) in self.disk() {
            if rows.is_empty() {
                assert!(
                    !is_random_name(&name) || self.interrupted.contains(&name),
                    "the empty volume {name} has stayed"
                );
            } else {
                assert!(listed.contains(&name) || !self.written.contains_key(&name), "{name} is in no list");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn written_data_stays_until_a_command_names_it(events in events()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async { History::new().run(events).await });
    }
}
