//! Runs an issuer and an ingress on an in-memory store.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use jaco_certificates::{Change, ISSUER, Issuer, IssuerNetwork, statuses};
use jaco_controlplane::{Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey, SystemWallClock, WallClock, WebCertificate};
use jaco_ingress::{HttpListener, Ingress, Options, render};
use jaco_state::{BoxFuture, Clock, MemoryStore, Store, Transaction};
use jaco_task::Supervisor;
use jaco_testkit::{ManualClock, cluster_meta, route};
use jaco_types::{
    AcmeSettings, ClusterMeta, Domain, IssuedCertificate, ManagedCertificate, NodeId, Route, RouteTls, UserError,
};

const TICK: Duration = Duration::from_millis(20);

pub(crate) fn domain(text: &str) -> Domain {
    Domain::new(text).unwrap()
}

pub(crate) async fn until<T, E: std::fmt::Debug>(mut check: impl FnMut() -> Result<T, E>) -> T {
    let began = Instant::now();
    loop {
        match check() {
            Ok(found) => return found,
            Err(seen) => assert!(began.elapsed().as_secs() < 40, "{seen:?}"),
        }
        tokio::time::sleep(TICK).await;
    }
}

pub(crate) struct TestNetwork {
    store: Arc<MemoryStore>,
    ingress: Ingress,
    pub(crate) names_exist: AtomicBool,
    /// Whether the names resolve to an ingress that knows the challenges.
    pub(crate) points_here: AtomicBool,
}

impl IssuerNetwork for TestNetwork {
    /// The ingress learns about a challenge only here, so an order that did not wait would fail.
    fn routes_applied(&self, _index: u64) -> BoxFuture<'_, ()> {
        if self.points_here.load(SeqCst) {
            self.ingress.apply(&render(&self.store.view(), NodeId(1)));
        }
        Box::pin(async {})
    }

    fn resolve<'a>(&'a self, _: &'a Domain) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async {
            self.names_exist
                .load(SeqCst)
                .then(|| self.ingress.addresses().to_vec())
                .ok_or(io::ErrorKind::NotFound.into())
        })
    }
}

pub(crate) struct Leader {
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) network: Arc<TestNetwork>,
    pub(crate) http: SocketAddr,
    /// Signs the HTTPS certificates of the test CAs.
    pub(crate) ca_root: WebCertificate,
    pub(crate) sealing: Encryption,
    supervisor: Supervisor,
}

impl Leader {
    pub(crate) fn new() -> Leader {
        let now_ms = SystemWallClock.now_ms();
        let (clock, key) = (Arc::new(ManualClock::new(now_ms)), EncryptionSecretKey::generate().unwrap());
        let store = Arc::new(MemoryStore::new(clock.clone()));
        let cluster = ClusterMeta { feature_level: ClusterMeta::HTTPS_LEVEL, ..cluster_meta() };
        let (data_key, _) = first_data_key(
            &cluster,
            &Authority::generate("c", now_ms).unwrap(),
            NodeId(1),
            &key.public(),
            &key.public(),
        )
        .unwrap();
        store.commit(Transaction::new("local").put(cluster).put(data_key).clone()).unwrap();
        let ingress = Ingress::start(Options::new(vec![HttpListener::Bind(([127, 0, 0, 1], 0).into())])).unwrap();
        Leader {
            http: ingress.addresses()[0],
            network: Arc::new(TestNetwork {
                store: store.clone(),
                ingress,
                names_exist: true.into(),
                points_here: true.into(),
            }),
            ca_root: WebCertificate::new_root("test", &[domain("localhost")], now_ms).unwrap(),
            sealing: Encryption::new(NodeId(1), key),
            supervisor: Supervisor::new(),
            store,
            clock,
        }
    }

    /// Starts an issuer with no state other than the store, like that of a new leader.
    pub(crate) async fn lead(&mut self, ca: &str, change: impl FnOnce(&mut Issuer)) {
        self.stop().await;
        let mut issuer = Issuer {
            store: self.store.clone(),
            encryption: self.sealing.clone(),
            clock: self.clock.clone(),
            network: self.network.clone(),
            initial_settings: AcmeSettings {
                enabled: true,
                ca: ca.to_owned(),
                ca_root: self.ca_root.chain.clone(),
                ..AcmeSettings::default()
            },
            dns_hook: None,
            dns: self.dns(),
            proxies: Default::default(),
            staging: Default::default(),
        };
        change(&mut issuer);
        issuer.spawn(&self.supervisor, TICK);
        self.passes().await;
    }

    pub(crate) async fn stop(&mut self) {
        std::mem::take(&mut self.supervisor).stop(&[ISSUER], Duration::from_secs(5)).await;
    }

    pub(crate) fn dns(&self) -> jaco_failover::Dns {
        jaco_failover::Dns::new(self.store.clone(), self.sealing.clone(), Default::default(), Default::default())
    }

    /// Waits until the control loop has had a chance to act.
    pub(crate) async fn passes(&self) {
        let count = || self.supervisor.status().iter().map(|task| task.runs).sum::<u64>();
        let before = count();
        until(|| (count() > before + 10).then_some(()).ok_or("the loop stands still")).await;
    }

    pub(crate) fn route(&self, name: &str, tls: RouteTls) {
        self.store.commit(Transaction::new("local").put(Route { tls, ..route(name, "d", "s", 80) }).clone()).unwrap();
    }

    pub(crate) async fn change(&self, change: Change) -> Result<(), UserError> {
        change.commit(&*self.store, &self.sealing, "local", None, self.now()).await
    }

    pub(crate) async fn set(&self, values: &[(&str, &str)]) -> Result<(), UserError> {
        self.change(Change::Set(
            values.iter().map(|(key, value)| (key.to_string(), value.to_string().into())).collect(),
        ))
        .await
    }

    pub(crate) fn now(&self) -> u64 {
        Clock::now_ms(&*self.clock)
    }

    pub(crate) async fn record_with<T>(&self, name: &str, part: impl Fn(&ManagedCertificate) -> Option<T>) -> T {
        until(|| {
            let view = self.store.view();
            view.get(name)
                .and_then(&part)
                .ok_or_else(|| format!("{:?}", view.get::<ManagedCertificate>(name).map(|record| &record.failure)))
        })
        .await
    }

    /// Waits for a certificate with a serial number other than `old`.
    pub(crate) async fn issued(&self, name: &str, old: &str) -> IssuedCertificate {
        self.record_with(name, |record| record.issued.clone().filter(|issued| issued.serial != old)).await
    }

    /// Waits until a domain has this result. Returns its message and warning.
    pub(crate) async fn result(&self, word: &str) -> String {
        until(|| {
            let view = self.store.view();
            let all = statuses(&view, self.now());
            let found = all.iter().find(|status| status.last_result == word).ok_or_else(|| format!("{all:?}"));
            found.map(|status| status.message.iter().chain(&status.warning).cloned().collect())
        })
        .await
    }
}
