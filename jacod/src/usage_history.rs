//! Takes a sample of this node, its containers, volumes and routes every 10 s, for the history and the vitals.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_history::{Answers, History, SAMPLE_MS, Sample, Used};
use jaco_ingress::{Finished, Ingress, RouteStats};
use jaco_problems::{DiskWatches, RecentAnswers};
use jaco_proto::v1;
use jaco_runtime::{DockerEngine, NodeUsage, Runtime, Usage, UsagePeriod};
use jaco_state::{Clock, Store};
use jaco_task::{Backoff, OnExit, Supervisor, TaskContext};
use jaco_types::{NodeId, ReplicaObserved, Route, Stored, VolumeCopy};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::disks::{measure_disks, own_curves};

pub(crate) const USAGE_HISTORY: &str = "usage-history";
/// With less free the history is not written, so that it takes no room that the store needs.
const LEAST_FREE_BYTES: u64 = 64 << 20;
/// How often volumes are measured, at most.
const VOLUME_TICK: Duration = Duration::from_mins(15);
/// The pause is also this many times as long as the measurement, which looks at every file.
const VOLUME_PAUSE_FACTOR: u32 = 500;
/// How soon a new volume is measured, if measurements are quick.
const NEW_VOLUME_TICK: Duration = Duration::from_secs(10);

/// The sizes of volumes, by their names in the engine.
type Sizes = BTreeMap<String, u64>;

pub(crate) struct Sampler {
    pub(crate) history: Arc<History>,
    pub(crate) vitals: watch::Sender<v1::Vitals>,
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) engine: Arc<DockerEngine>,
    pub(crate) data_dir: PathBuf,
}

impl Sampler {
    pub(crate) fn spawn(self, supervisor: &Supervisor) {
        let sampler = Arc::new(self);
        supervisor.spawn_service(USAGE_HISTORY, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
            let sampler = Arc::clone(&sampler);
            async move {
                let sizes = watch::Sender::default();
                let engine_folder = watch::Sender::default();
                tokio::select! {
                    () = context.shutdown.cancelled() => {}
                    () = sampler.take_samples(&sizes, &engine_folder) => {}
                    () = sampler.ask_engine(&sizes, &engine_folder) => {}
                }
                drop(tokio::task::spawn_blocking(move || sampler.history.write()).await);
                Ok::<(), Infallible>(())
            }
        });
    }

    async fn take_samples(&self, sizes: &watch::Sender<Sizes>, engine_folder: &watch::Sender<Option<PathBuf>>) {
        let mut period = UsagePeriod::default();
        let mut counted = (Instant::now(), self.ingress.stats().routes);
        let mut recent_answers = RecentAnswers::default();
        let mut disk_watches = DiskWatches::default();
        // It begins the first period. Otherwise that would have no sample, and its requests would be lost.
        self.runtime.usage_in(&mut period).await;
        loop {
            // A sample is of the slot that has just ended. A timer that is a little early must not take it twice.
            let now_ms = self.clock.now_ms();
            let end_ms = (now_ms + SAMPLE_MS / 10).next_multiple_of(SAMPLE_MS);
            sleep(Duration::from_millis(end_ms - now_ms)).await;
            let (then, before) = std::mem::replace(&mut counted, (Instant::now(), self.ingress.stats().routes));
            let usage = self.runtime.usage_in(&mut period).await;
            let (data_dir, engine_folder) = (self.data_dir.clone(), engine_folder.borrow().clone());
            let disks = tokio::task::spawn_blocking(move || measure_disks(&data_dir, engine_folder.as_deref()));
            let Some((machine, disks)) = usage.machine.zip(disks.await.ok().flatten()) else { continue };

            let used_bytes = (disks.data.used_bytes, disks.engine.as_ref().map(|disk| disk.used_bytes));
            let mut sample = Sample::new(end_ms - SAMPLE_MS, used(&machine), used_bytes);
            self.add_containers(&mut sample, &usage, &sizes.borrow());
            for route in self.store.view().list::<Route>() {
                let answers = answers_between(&before, &counted.1, &route.key());
                sample.add_route(route, answers, counted.0 - then);
                recent_answers.add(route.key(), end_ms, answers.requests, answers.errors);
            }
            let history = Arc::clone(&self.history);
            let recorded = tokio::task::spawn_blocking(move || {
                history.record(sample, disks.data.free_bytes >= LEAST_FREE_BYTES);
                (disk_watches.report(disks, |request| own_curves(&history, request, end_ms), end_ms), disk_watches)
            });
            let disks;
            (disks, disk_watches) = recorded.await.unwrap_or_default();
            self.vitals.send_replace(v1::Vitals { disks, routes: recent_answers.report(end_ms), ..Default::default() });
        }
    }

    fn add_containers(&self, sample: &mut Sample, usage: &NodeUsage, sizes: &Sizes) {
        let view = self.store.view();
        for (id, usage) in &usage.replicas {
            if let Some(replica) = view.get::<ReplicaObserved>(id.as_str()) {
                sample.add_replica(&replica.deployment, &replica.service, used(usage));
            }
        }
        for copy in view.on_node::<VolumeCopy>(self.node).filter(|copy| is_measured(copy)) {
            if let Some(bytes) = sizes.get(&copy.volume) {
                sample.add_volume(&copy.deployment, copy.name(), *bytes);
            }
        }
    }

    /// Asks for what may take the engine long, so that no sample waits for it.
    async fn ask_engine(&self, sizes: &watch::Sender<Sizes>, engine_folder: &watch::Sender<Option<PathBuf>>) {
        let mut seen = Vec::new();
        let mut asked_for = Vec::new();
        let mut due_at = Instant::now();
        loop {
            // An engine that does not answer still has its disk.
            if let Some(folder) = self.engine.data_folder().await {
                engine_folder.send_replace(Some(folder.into()));
            }
            sleep(NEW_VOLUME_TICK).await;
            let view = self.store.view();
            let copies = view.on_node::<VolumeCopy>(self.node).filter(|copy| is_measured(copy));
            // A volume counts as written before its container starts. Its first size should not be that of this moment.
            let mut volumes = std::mem::replace(&mut seen, Vec::from_iter(copies.map(|copy| copy.volume.clone())));
            volumes.retain(|volume| seen.contains(volume));
            drop(view);
            let has_new = volumes.iter().any(|volume| !asked_for.contains(volume));
            if volumes.is_empty() || (!has_new && Instant::now() < due_at) {
                continue;
            }
            let began = Instant::now();
            let measured = self.engine.volume_sizes().await;
            (asked_for, due_at) = (volumes, began + VOLUME_TICK);
            sizes.send_replace(measured.unwrap_or_else(|error| {
                tracing::warn!(%error, "the sizes of volumes could not be measured");
                Sizes::new()
            }));
            sleep((began.elapsed() * VOLUME_PAUSE_FACTOR).min(Duration::from_hours(24))).await;
        }
    }
}

/// Only a volume with data that counts has a curve.
fn is_measured(copy: &VolumeCopy) -> bool {
    copy.is_written && !copy.is_older && !copy.is_file() && !copy.is_host_path()
}

fn used(usage: &Usage) -> Used {
    Used {
        processors: usage.processors,
        memory_bytes: usage.memory_bytes,
        received_per_second: usage.received_per_second,
        sent_per_second: usage.sent_per_second,
        read_per_second: usage.read_per_second,
        written_per_second: usage.written_per_second,
    }
}

/// The counters of a route begin at zero when it is made anew.
fn answers_between(before: &BTreeMap<String, RouteStats>, now: &BTreeMap<String, RouteStats>, route: &str) -> Answers {
    let totals = |routes: &BTreeMap<String, RouteStats>| {
        let Some(Finished { requests, duration_micros, .. }) = routes.get(route).map(|stats| &stats.finished) else {
            return [0; 3];
        };
        let [.., errors] = *requests;
        [requests.iter().sum(), errors, *duration_micros]
    };
    let before = totals(before);
    let now = totals(now);
    let is_anew = before.iter().zip(&now).any(|(before, now)| now < before);
    let [requests, errors, micros] =
        if is_anew { now } else { [now[0] - before[0], now[1] - before[1], now[2] - before[2]] };
    Answers { requests, errors, took: Duration::from_micros(micros) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answers_of_a_route_are_counted_from_zero_when_it_is_new_or_made_anew() {
        let routes = |good, bad| {
            let finished =
                Finished { requests: [0, good, 0, 0, bad], duration_micros: good + bad, ..Finished::default() };
            BTreeMap::from([("a.test".to_owned(), RouteStats { finished, ..RouteStats::default() })])
        };
        let answers = |requests, errors| Answers { requests, errors, took: Duration::from_micros(requests) };
        assert_eq!(answers_between(&routes(10, 1), &routes(14, 3), "a.test"), answers(6, 2));
        assert_eq!(answers_between(&BTreeMap::new(), &routes(4, 1), "a.test"), answers(5, 1));
        assert_eq!(answers_between(&routes(10, 5), &routes(20, 1), "a.test"), answers(21, 1));
        assert_eq!(answers_between(&routes(10, 5), &BTreeMap::new(), "a.test"), answers(0, 0));
    }
}
