//! Provides the cluster for the DNS tests: three nodes with the addresses 192.0.2.1 to 192.0.2.3.

mod cloudflare;
mod hook;
mod plan;
mod rfc2136;

use std::fmt::Debug;
use std::time::Duration;

use jaco_controlplane::{Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey};
use jaco_proto::v1;
use jaco_state::Store;
use jaco_testkit::{TestStore, cluster_meta, cluster_store, eventually, ready_node};
use jaco_types::{
    ClusterMeta, DnsName, DnsZone, ErrorCode, NodeId, NodeOperation, NodeOperationKind, NodeState, NodeStatus, Stored,
    UserError,
};

use super::Dns;
use crate::Caller;

const ZONE: &str = "shop.example";
const WWW: &str = "www.shop.example";
const ALL: &str = "192.0.2.1 192.0.2.2 192.0.2.3";
const FIRST_TWO: &str = "192.0.2.1 192.0.2.2";
const CALLER: Caller<'static> = Caller { identity: "local", request: None };

struct Cluster {
    store: TestStore,
    dns: Dns,
    hooks: tempfile::TempDir,
}

impl Cluster {
    fn new() -> Cluster {
        let (store, key) = (cluster_store(&["a", "b", "c"]), EncryptionSecretKey::generate().unwrap());
        let meta = ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..cluster_meta() };
        let authority = Authority::generate("c", 1_800_000_000_000).unwrap();
        let (data_key, _) = first_data_key(&meta, &authority, NodeId(1), &key.public(), &key.public()).unwrap();
        store.write(|transaction| _ = transaction.put(meta).put(data_key)).unwrap();
        let (encryption, hooks) = (Encryption::new(NodeId(1), key), tempfile::tempdir().unwrap());
        let dns = Dns::new(store.store.clone(), encryption, Default::default(), hooks.path().to_owned());
        Cluster { store, dns, hooks }
    }

    fn put(&self, record: impl Stored) {
        self.store.write(|transaction| _ = transaction.put(record)).unwrap();
    }

    fn set_state(&self, node: u64, state: NodeState) {
        self.put(NodeStatus { state, ..ready_node(node, "a").status });
    }

    fn drain(&self, node: u64) {
        let (node, kind) = (NodeId(node), NodeOperationKind::Drain);
        let (force, requested_by, requested_at_ms, replicas, migrated, dropped, timed_out) = Default::default();
        self.put(NodeOperation {
            node,
            kind,
            force,
            requested_by,
            requested_at_ms,
            replicas,
            migrated,
            dropped,
            timed_out,
            is_reboot: false,
        });
    }

    async fn login(&self, fields: [&str; 4]) -> Result<v1::DnsZone, UserError> {
        let [zone, provider, endpoint, secret] = fields.map(str::to_owned);
        let login = v1::DnsLoginRequest { zone, provider, endpoint, secret, request_id: None };
        Box::pin(self.dns.login(&login, CALLER)).await
    }

    async fn add(&self, name: &str, ttl: u32) -> Result<v1::DnsName, UserError> {
        Box::pin(self.dns.add(name, ttl, CALLER)).await
    }

    fn name(&self, name: &str) -> DnsName {
        self.store.view().get::<DnsName>(name).unwrap().clone()
    }

    /// Runs the leader's loop until `test` returns.
    async fn lead(&self, test: impl Future<Output = ()>) {
        tokio::select! {
            () = Box::pin(self.dns.run()) => panic!("the loop has ended"),
            () = test => {}
        }
    }

    /// Waits until the record of `WWW` has these addresses and no failure.
    async fn until_published(&self, addresses: &str) {
        let is_done = |name: DnsName| joined(&name.addresses) == addresses && name.failure.is_none();
        eventually(addresses, async || is_done(self.name(WWW))).await;
    }

    /// Checks that a command fails with this code and text, and changes nothing in the store. Returns its whole error.
    async fn rejects<T: Debug>(
        &self,
        command: impl Future<Output = Result<T, UserError>>,
        code: ErrorCode,
        text: &str,
    ) -> String {
        let index = self.store.view().index();
        let error = command.await.unwrap_err();
        assert!(error.code == code && error.message.contains(text), "expected {text:?}: {error}");
        assert_eq!(self.store.view().index(), index);
        format!("{error:?}")
    }

    fn assert_is_encrypted(&self, secret: &str) {
        let view = self.store.view();
        assert_eq!(view.count::<DnsZone>(), 1);
        assert!(view.records().all(|record| !String::from_utf8_lossy(&record.body).contains(secret)));
        assert!(view.audit().all(|entry| !format!("{entry:?}").contains(secret)));
    }
}

fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(" ")
}

/// Moves the clock forward, and then lets it run, because a paused clock would time out requests on real sockets.
async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}
