//! Tests a partitioned node: it marks reads as possibly stale, and rejects calls that require a quorum.

use jaco_proto::STALE_HEADER;
use jaco_proto::v1::audit_client::AuditClient;
use jaco_proto::v1::tokens_client::TokensClient;
use jaco_state::ProposeError;

use super::*;

const PARTITIONED_MS: u64 = 9_000;

fn stale<T>(response: &tonic::Response<T>) -> Option<&str> {
    response.metadata().get(STALE_HEADER).map(|value| value.to_str().unwrap())
}

async fn delete(server: &Server) -> UserError {
    let request = v1::DeleteRequest { deployment: "shop".into(), ..Default::default() };
    from_status(&server.deploy().delete(request).await.unwrap_err())
}

#[tokio::test]
async fn a_read_without_a_quorum_is_marked_as_stale() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    for (elapsed_ms, marked) in [(0, None), (4_000, None), (PARTITIONED_MS, Some("9000")), (0, None)] {
        server.fake.since_quorum_ms.store(elapsed_ms, Ordering::Relaxed);
        assert_eq!(stale(&server.deploy().status(v1::StatusRequest::default()).await.unwrap()), marked);
        assert_eq!(stale(&server.deploy().get_replicas(v1::GetReplicasRequest::default()).await.unwrap()), marked);
        let mut cluster = ClusterClient::new(server.channel.clone());
        assert_eq!(stale(&cluster.status(v1::ClusterStatusRequest {}).await.unwrap()), marked);
        let mut tokens = TokensClient::new(server.channel.clone());
        assert_eq!(stale(&tokens.list(v1::ListTokensRequest {}).await.unwrap()), marked);
        let mut audit = AuditClient::new(server.channel.clone());
        assert_eq!(stale(&audit.query(v1::AuditQueryRequest::default()).await.unwrap()), marked);
        // The daemon's own status is never stale.
        let mut node = jaco_proto::v1::node_client::NodeClient::new(server.channel.clone());
        assert_eq!(stale(&node.status(v1::NodeStatusRequest::default()).await.unwrap()), None);
    }
    server.shutdown().await;
}

#[tokio::test]
async fn a_read_before_init_is_not_marked_as_stale() {
    let server = Server::start(empty_store(), Limits::default()).await;
    server.fake.since_quorum_ms.store(PARTITIONED_MS, Ordering::Relaxed);
    let mut cluster = ClusterClient::new(server.channel.clone());
    assert_eq!(stale(&cluster.status(v1::ClusterStatusRequest {}).await.unwrap()), None);
    assert_eq!(server.apply(JACO, COMPOSE).await.unwrap_err().code, ErrorCode::ClusterUninitialized);
    server.shutdown().await;
}

#[tokio::test]
async fn a_partitioned_node_rejects_writes_before_starting_them() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    server.fake.since_quorum_ms.store(PARTITIONED_MS, Ordering::Relaxed);
    let index = server.store.view().index();
    assert_eq!(server.apply(JACO, COMPOSE).await.unwrap_err().code, ErrorCode::QuorumLost);
    assert_eq!(delete(&server).await.code, ErrorCode::QuorumLost);
    let mut cluster = ClusterClient::new(server.channel.clone());
    assert_eq!(code(cluster.node_drain(v1::NodeDrainRequest::default()).await), ErrorCode::QuorumLost);
    assert_eq!(code(cluster.backup(v1::BackupRequest {}).await), ErrorCode::QuorumLost);
    let mut node = jaco_proto::v1::node_client::NodeClient::new(server.channel.clone());
    node.set_log_level(v1::SetLogLevelRequest { level: "info".into(), ..Default::default() }).await.unwrap();
    assert_eq!(server.store.view().index(), index, "nothing was written");
    server.fake.since_quorum_ms.store(0, Ordering::Relaxed);
    server.apply(JACO, COMPOSE).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn a_brief_quorum_loss_is_reported_as_no_leader() {
    let server = Server::cluster().await;
    server.apply(JACO, COMPOSE).await.unwrap();
    for missed in [ProposeError::QuorumLost, ProposeError::NoLeader] {
        server.store.fail_next(missed);
        let error = delete(&server).await;
        assert_eq!(error.code, ErrorCode::NoLeader, "{error}");
    }
    // Any other error is passed through unchanged.
    server.store.fail_next(ProposeError::DiskFull);
    assert_eq!(delete(&server).await.code, ErrorCode::DiskFull);
    server.shutdown().await;
}
