//! Runs alerting on node `a` in a cluster of `a`, `b` and `c`. All clocks follow the test's paused time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jaco_controlplane::{Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey, RecoveryKey};
use jaco_problems::{ProblemDetector, Sources};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Leadership, Store, Transaction};
use jaco_testkit::{
    FaultyStore, TestStore, cluster_meta, cluster_store, deployed, deployment_spec, replica_desired, replica_observed,
    service,
};
use jaco_types::{ClusterMeta, Node, NodeState, NodeStatus, ReplicaState, UserError};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::add_request;
use crate::{Alerts, Command, DeliveryError, Message, Notifier, Parts, Target};

const NEW_YEAR_2027_MS: u64 = 1_798_761_600_000;
const PARTITIONED: Leadership = Leadership::Follower { leader: None };

/// The fake environment: store, clock, health data and notifier.
pub(super) struct World {
    pub(super) store: Arc<FaultyStore>,
    began: Instant,
    /// The queued responses by host; `None` hangs for 50 s. If the queue is empty, the delivery succeeds.
    pub(super) responses: Mutex<BTreeMap<String, VecDeque<Option<DeliveryError>>>>,
    /// The second, host and message of each attempt, and whether it succeeded.
    attempts: Mutex<Vec<(u64, String, Message, bool)>>,
}

impl Clock for World {
    fn now_ms(&self) -> u64 {
        NEW_YEAR_2027_MS + self.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.began.elapsed()
    }
}

impl Sources for World {
    fn local_health(&self) -> v1::Vitals {
        v1::Vitals { disks: vec![Default::default()], ..Default::default() }
    }

    fn fetch_health<'a>(&'a self, _: &'a Node) -> BoxFuture<'a, Result<v1::Vitals, UserError>> {
        Box::pin(std::future::ready(Ok(self.local_health())))
    }

    fn no_quorum_for(&self) -> Option<Duration> {
        (self.store.leadership() == PARTITIONED).then_some(Duration::from_secs(6))
    }
}

impl Notifier for World {
    fn deliver(&self, target: Target, message: Message) -> BoxFuture<'static, Result<(), DeliveryError>> {
        let respond = self.responses.lock().unwrap().get_mut(&target.host()).and_then(VecDeque::pop_front);
        self.attempts.lock().unwrap().push((self.monotonic().as_secs(), target.host(), message, respond.is_none()));
        Box::pin(async move {
            let Some(respond) = respond else { return Ok(()) };
            if respond.is_none() {
                tokio::time::sleep(Duration::from_secs(50)).await;
            }
            Err(respond.unwrap_or(DeliveryError::Retryable("no response".into(), None)))
        })
    }
}

pub(super) struct Rig {
    pub(super) cluster: TestStore,
    pub(super) world: Arc<World>,
    pub(super) alerts: Alerts,
    running: JoinSet<()>,
}

impl Rig {
    /// All 30 replicas of `shop/web` are on `c`. Each name in `targets` becomes a webhook at the host with that name.
    pub(super) async fn new(targets: &[&str]) -> Rig {
        let (cluster, secret) = (cluster_store(&["a", "b", "c"]), EncryptionSecretKey::generate().unwrap());
        let view = cluster.store.view();
        let node = |host: &str| view.list::<Node>().find(|node| node.hostname.as_str() == host).unwrap();
        let meta = ClusterMeta { name: "prod".into(), feature_level: ClusterMeta::ALERTS_LEVEL, ..cluster_meta() };
        let (authority, recovery) =
            (Authority::generate(&meta.cluster_id, NEW_YEAR_2027_MS).unwrap(), RecoveryKey::generate().unwrap());
        let data_key = first_data_key(&meta, &authority, node("a").id, &secret.public(), &recovery.public()).unwrap().0;
        let shop = deployed(deployment_spec("shop", [("web", service("web:1", 30))]));
        let fill = |transaction: &mut Transaction| {
            shop.put_into(transaction.put(meta).put(data_key));
            for desired in (0..30).map(|index| replica_desired(&shop.revision, "web", index, node("c"))) {
                transaction.put(replica_observed(&desired, ReplicaState::Running)).put(desired);
            }
        };
        cluster.write(fill).unwrap();
        cluster.clock.set_wall(NEW_YEAR_2027_MS);
        let world = Arc::new(World {
            store: FaultyStore::new(cluster.store.clone()),
            began: Instant::now(),
            responses: Mutex::default(),
            attempts: Mutex::default(),
        });
        let Node { id, hostname, .. } = node("a").clone();
        let alerts = Alerts::new(Parts {
            detector: Arc::new(ProblemDetector::new(id, hostname.clone(), world.clone(), world.clone())),
            hostname,
            store: world.store.clone(),
            encryption: Encryption::new(id, secret),
            clock: world.clone(),
            notifier: world.clone(),
        });
        let mut rig = Rig { cluster, world, alerts, running: JoinSet::new() };
        for name in targets {
            let request = v1::AddAlertTargetRequest {
                name: (*name).into(),
                ..add_request("webhook", &format!("https://{name}/hunter2"))
            };
            rig.command(Command::Add(request)).await.unwrap();
        }
        rig.restart().await;
        rig
    }

    /// Restarts alerting with nothing but the store, like a new leader.
    pub(super) async fn restart(&mut self) {
        self.running.shutdown().await;
        let alerts = self.alerts.clone();
        self.running.spawn(async move { alerts.run().await });
    }

    pub(super) async fn command(&self, command: Command) -> Result<(), UserError> {
        self.alerts.commit(&command, "ops", None).await
    }

    pub(super) fn set_state(&self, host: &str, state: NodeState) {
        let view = self.cluster.store.view();
        let node = view.list::<Node>().find(|node| node.hostname.as_str() == host).unwrap();
        let status = view.get::<NodeStatus>(&node.id.to_string()).unwrap().clone();
        self.cluster.write(|transaction| _ = transaction.put(NodeStatus { state, ..status })).unwrap();
    }

    /// Makes `a` lose its quorum, or makes it the leader again.
    pub(super) fn set_partitioned(&self, is_partitioned: bool) {
        let leading = Leadership::Leader { term: self.cluster.store.view().term() };
        self.cluster.store.set_leadership(if is_partitioned { PARTITIONED } else { leading });
    }

    pub(super) fn respond(&self, host: &str, responses: impl IntoIterator<Item = Option<DeliveryError>>) {
        self.world.responses.lock().unwrap().entry(host.into()).or_default().extend(responses);
    }

    /// Advances time. Returns the attempts in that period as `<second> <host> <title>`, with a `?` for a failed one.
    pub(super) async fn pass(&self, seconds: u64) -> Vec<String> {
        // Ensures that no change by a test coincides exactly with a check.
        tokio::time::sleep(Duration::from_secs(seconds) + Duration::from_millis(1)).await;
        let attempts = std::mem::take(&mut *self.world.attempts.lock().unwrap());
        let line = |(second, host, message, is_delivered): (u64, String, Message, bool)| {
            format!(
                "{second} {host}{} {}",
                if is_delivered { "" } else { "?" },
                message.title().trim_start_matches("[prod] ")
            )
        };
        attempts.into_iter().map(line).collect()
    }
}
