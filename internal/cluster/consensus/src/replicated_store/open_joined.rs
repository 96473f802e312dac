//! Opens the store of a node that belongs to a cluster.

use jaco_fs::sync_directory;
use jaco_identity::JoinRecord;

use super::{OpenError, ReplicatedStore};
use crate::offline::read_state;
use crate::options::Options;
use crate::owner::OwnerError;

/// Opens the store with the incarnation ID from the join record (`node/join.json`). That ID changes with each cluster
/// restore or recovery. On its first start, a daemon creates an empty store with a random incarnation ID. If the node
/// has joined a cluster since, that store is removed.
pub(super) async fn open_joined(options: Options, record: &JoinRecord) -> Result<ReplicatedStore, OpenError> {
    let options = Options { incarnation: Some(record.incarnation), ..options };
    match ReplicatedStore::open(options.clone()).await {
        // A record without peers means that the node created or restored its cluster, so its store must already have
        // that incarnation ID.
        Err(OpenError::Owner(OwnerError::OtherIncarnation { .. })) if !record.peers.is_empty() => {}
        opened => return opened,
    }
    let cleanup_options = options.clone();
    let removed = tokio::task::spawn_blocking(move || remove_if_empty(&cleanup_options)).await;
    removed.map_err(|error| OpenError::Raft { reason: error.to_string() })??;
    ReplicatedStore::open(options).await
}

fn remove_if_empty(options: &Options) -> Result<(), OpenError> {
    let path = options.data_dir.join("raft");
    let state = read_state(&options.data_dir, options.node_id)?;
    if state.is_some_and(|state| state.machine.view().cluster().is_some()) {
        return Err(OpenError::OtherIncarnation { path });
    }
    std::fs::remove_dir_all(&path)
        .and_then(|()| sync_directory(&options.data_dir))
        .map_err(|source| OpenError::Directory { path, source })
}

#[cfg(test)]
mod tests {
    use jaco_state::{Store, Transaction};
    use jaco_testkit::cluster_meta;
    use jaco_types::{Hostname, NodeId};

    use super::*;
    use crate::replicated_store::Phase;

    const OWN: NodeId = NodeId(7);
    const INCARNATION: u64 = 0xabcd;

    fn record(peers: &[&str]) -> JoinRecord {
        JoinRecord {
            is_worker: false,
            serves_ipv6: false,
            cluster_id: "c".to_owned(),
            node_id: OWN,
            hostname: Hostname::new("a").unwrap(),
            incarnation: INCARNATION,
            ca_fingerprint: "ab".repeat(32),
            peers: peers.iter().map(|peer| (*peer).to_owned()).collect(),
            nodes: Vec::new(),
        }
    }

    fn options(dir: &tempfile::TempDir) -> Options {
        Options { address: "n7:7001".to_owned(), ..Options::new(dir.path(), OWN) }
    }

    /// Starts and stops a node that belongs to no cluster. Returns its store's incarnation ID.
    async fn started(dir: &tempfile::TempDir) -> u64 {
        let store = ReplicatedStore::open(options(dir)).await.unwrap();
        let incarnation = store.incarnation();
        store.halt().await;
        incarnation
    }

    #[tokio::test]
    async fn a_node_that_joins_gets_an_empty_store_in_the_incarnation_of_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        assert_ne!(started(&dir).await, INCARNATION);
        let store = ReplicatedStore::open_joined(options(&dir), &record(&["n1:7001"])).await.unwrap();
        assert_eq!((store.incarnation(), store.phase()), (INCARNATION, Phase::Uninitialized));
        store.halt().await;
        drop(store);
        // The next start opens the same store.
        let again = ReplicatedStore::open_joined(options(&dir), &record(&["n1:7001"])).await.unwrap();
        assert_eq!(again.incarnation(), INCARNATION);
        again.halt().await;
    }

    #[tokio::test]
    async fn a_cluster_of_another_incarnation_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let store = ReplicatedStore::open(options(&dir)).await.unwrap();
        store.initialize(cluster_meta(), Transaction::new("local")).await.unwrap();
        let (incarnation, index) = (store.incarnation(), store.view().index());
        store.halt().await;
        drop(store);
        let error = ReplicatedStore::open_joined(options(&dir), &record(&["n1:7001"])).await.err().unwrap();
        assert!(matches!(error, OpenError::OtherIncarnation { .. }), "{error}");
        let founder = JoinRecord { incarnation, ..record(&[]) };
        let store = ReplicatedStore::open_joined(options(&dir), &founder).await.unwrap();
        let view = store.ready().await.unwrap();
        assert!(view.cluster().is_some() && view.index() >= index);
        store.halt().await;
    }

    #[tokio::test]
    async fn the_first_node_keeps_its_store_if_the_join_record_has_another_incarnation() {
        let dir = tempfile::tempdir().unwrap();
        let incarnation = started(&dir).await;
        let error = ReplicatedStore::open_joined(options(&dir), &record(&[])).await.err().unwrap();
        assert!(matches!(error, OpenError::Owner(OwnerError::OtherIncarnation { .. })), "{error}");
        assert_eq!(started(&dir).await, incarnation);
    }

    #[tokio::test]
    async fn a_cluster_of_a_higher_feature_level_is_not_served() {
        let dir = tempfile::tempdir().unwrap();
        let store = ReplicatedStore::open(options(&dir)).await.unwrap();
        store.initialize(cluster_meta(), Transaction::new("local")).await.unwrap();
        let meta = store.view().cluster().unwrap().clone();
        let fatal = store.fatal();
        let mut raise = Transaction::new("system");
        raise.put(jaco_types::ClusterMeta { feature_level: store.feature_level() + 1, ..meta });
        // The response may or may not arrive before the store stops.
        let _ = store.propose(raise).await;
        let failure = tokio::time::timeout(std::time::Duration::from_secs(20), fatal).await.unwrap();
        assert!(failure.reason.contains("install a newer jacod"), "{}", failure.reason);
        // A node that supports the level opens the same store.
        let newer = Options { feature_level: store.feature_level() + 1, ..options(&dir) };
        store.halt().await;
        drop(store);
        let store = ReplicatedStore::open(newer).await.unwrap();
        store.ready().await.unwrap();
        store.compact().await.unwrap();
        store.halt().await;
        drop(store);
        let error = ReplicatedStore::open(options(&dir)).await.err().unwrap();
        assert!(matches!(error, OpenError::UnsupportedFeatureLevel(_)), "{error}");
    }
}
