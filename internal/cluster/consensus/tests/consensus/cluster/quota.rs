//! Tests which changes a store above its quota rejects, and which it still accepts.

use std::sync::Arc;
use std::time::Duration;

use jaco_consensus::Limits;
use jaco_controlplane::{Applied, ApplyCommand, Deployments, NewToken};
use jaco_scheduler::intent;
use jaco_state::{ProposeError, RequestId, Store, Transaction};
use jaco_testkit::{ManualClock, MemoryCluster, SeededStore, deployment_spec, ready_node, service};
use jaco_types::{Deployment, ErrorCode, NodeState, NodeStatus, OperatorName, Requester, Role, UserError};

use super::{SEED, node, shutdown};

async fn with_quota(bytes: u64) -> (MemoryCluster, SeededStore, Deployments) {
    let mut cluster = MemoryCluster::new(SEED);
    cluster.limits = Limits { store_quota_bytes: bytes, ..Limits::default() };
    cluster.grow(1).await.unwrap();
    let store = cluster.store(node(1)).unwrap().clone();
    let mut transaction = Transaction::new("system");
    ready_node(1, "a").put_into(&mut transaction);
    store.propose(transaction).await.unwrap();
    let deployments = Deployments::new(Arc::new(store.clone()), Arc::new(ManualClock::new(1_000_000)));
    (cluster, store, deployments)
}

async fn apply(deployments: &Deployments, name: &str, replicas: u32, filler: usize) -> Result<Applied, UserError> {
    apply_with_id(deployments, name, replicas, filler, None).await
}

async fn apply_with_id(
    deployments: &Deployments,
    name: &str,
    replicas: u32,
    filler: usize,
    request_id: Option<RequestId>,
) -> Result<Applied, UserError> {
    let command = ApplyCommand {
        spec: deployment_spec(name, [("web", service("image", replicas))]),
        jaco_yaml: String::new(),
        compose_yaml: "x".repeat(filler),
        requester: Requester::local(),
        request_id,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    };
    deployments.apply(command).await
}

fn is_rejected<T>(result: Result<T, UserError>) -> bool {
    result.is_err_and(|error| {
        assert_eq!(error.code, ErrorCode::RequestTooLarge, "{error}");
        error.details["reason"] == "store_quota" && error.details["limit"] == QUOTA.to_string()
    })
}

const QUOTA: u64 = 200 << 10;

#[tokio::test(start_paused = true)]
async fn a_full_store_accepts_changes_that_free_space_or_that_the_cluster_needs() {
    let (mut cluster, store, deployments) = with_quota(QUOTA).await;
    apply(&deployments, "shop", 1, 10).await.unwrap();
    apply(&deployments, "shop", 3, 10).await.unwrap();
    let mut last = None;
    for number in 0..100u8 {
        let id = RequestId { base_index: store.view().index(), token: [number; 16] };
        match apply_with_id(&deployments, &format!("fill-{number}"), 0, 20_000, Some(id)).await {
            Ok(_) => last = Some((number, id)),
            Err(error) => {
                assert!(is_rejected::<()>(Err(error)));
                break;
            }
        }
    }
    let (number, id) = last.unwrap();
    assert!((7..10).contains(&number), "{number}: 200 KiB hold nine pieces of 20,000 bytes beside the rest");
    let usage = store.status().store;
    assert!(usage.is_nearly_full() && usage.bytes <= QUOTA, "{usage}");
    // Node status reports are still written.
    let mut observed = Transaction::new("system");
    let details = [("port".to_owned(), "x".repeat(30_000))].into();
    observed.put(NodeStatus { id: node(1), state: NodeState::Ready, details, short_silences: Default::default() });
    store.propose(observed).await.unwrap();
    assert!(store.status().store.percent() >= 100);

    assert!(is_rejected(apply(&deployments, "shop", 1, 10).await));
    let token = NewToken {
        identity: OperatorName::new("ci").unwrap(),
        hash: "ab".repeat(32),
        role: Role::Viewer,
        allows_privileged: false,
        deployments: Default::default(),
        certificate_keys: Default::default(),
    };
    let token = intent::issue_token(&store.view(), token, 1, &Requester::local()).unwrap();
    let hour = Duration::from_secs(3_600);
    let (join_token, _) =
        intent::issue_join_token(&store.view(), "cd".repeat(32), (hour, Default::default()), 1, "local").unwrap();
    for issued in [token, join_token] {
        assert!(matches!(store.propose(issued).await, Err(ProposeError::QuotaExceeded { .. })));
    }

    let again = apply_with_id(&deployments, &format!("fill-{number}"), 0, 20_000, Some(id)).await.unwrap();
    assert_eq!(again.revision, 1, "a repeated request gets the answer of its first try");
    let rolled_back = deployments.rollback("shop", None, &Requester::local(), None).await.unwrap();
    assert_eq!(rolled_back.revision, 1);
    assert!(
        is_rejected(deployments.rollback("shop", Some(2), &Requester::local(), None).await),
        "back to more replicas"
    );

    for number in 0..4 {
        deployments.delete(&format!("fill-{number}"), "local", None).await.unwrap();
    }
    apply(&deployments, "shop", 3, 10).await.unwrap();
    shutdown(&mut cluster).await;
}

/// No scheduler runs here, so replicas stay unscheduled, as they do while it is busy.
#[tokio::test(start_paused = true)]
async fn replicas_count_before_they_are_scheduled() {
    let (mut cluster, store, deployments) = with_quota(QUOTA).await;
    apply(&deployments, "a", 50, 10).await.unwrap();
    assert!(is_rejected(apply(&deployments, "b", 50, 10).await));
    assert!(store.view().record_bytes() < QUOTA / 10);
    assert_eq!(store.view().count::<Deployment>(), 1);
    apply(&deployments, "a", 10, 10).await.unwrap();
    apply(&deployments, "b", 50, 10).await.unwrap();
    shutdown(&mut cluster).await;
}
