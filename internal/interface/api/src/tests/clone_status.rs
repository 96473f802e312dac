//! Tests how a cloned node responds, and what the status reports about nodes that were cloned or restored from a
//! snapshot.

use jaco_consensus::SelfCheckFinding;
use jaco_types::NodeMark;

use super::*;

#[tokio::test]
async fn a_clone_rejects_calls_and_only_a_clone_can_be_reset() {
    let server = Server::cluster().await;
    let mut cluster = ClusterClient::new(server.channel.clone());
    assert_eq!(code(cluster.node_reset(v1::NodeResetRequest {}).await), ErrorCode::Conflict);
    *server.fake.original.lock().unwrap() = Some("192.0.2.1:7001".to_owned());
    let error = server.apply(JACO, COMPOSE).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::NodeIsCopy);
    assert!(error.message.contains("192.0.2.1:7001") && error.message.contains("jaco node reset"), "{error:?}");
    assert_eq!(code(cluster.status(v1::ClusterStatusRequest {}).await), ErrorCode::NodeIsCopy);
    assert_eq!(code(cluster.node_join(v1::NodeJoinRequest::default()).await), ErrorCode::NodeIsCopy);
    cluster.node_reset(v1::NodeResetRequest {}).await.unwrap();
    assert_eq!(*server.fake.original.lock().unwrap(), None);
    server.shutdown().await;
}

#[tokio::test]
async fn the_status_reports_a_clone_and_data_that_awaits_acceptance() {
    let server = Server::cluster().await;
    let node = NodeId(1);
    server.write(|transaction| {
        transaction.put(NodeMark { data_waits: true, ..NodeMark::initial(node) });
    });
    *server.fake.sightings.lock().unwrap() = vec![
        (node, SelfCheckFinding::Cloned("192.0.2.9:7001".to_owned())),
        (node, SelfCheckFinding::Unconfirmed),
        (NodeId(2), SelfCheckFinding::Restored),
    ];
    let status =
        ClusterClient::new(server.channel.clone()).status(v1::ClusterStatusRequest {}).await.unwrap().into_inner();
    let details = &status.nodes[0].status_details;
    assert_eq!(details.keys().collect::<Vec<_>>(), ["copy", "data_waits", "unconfirmed"]);
    assert!(
        details["copy"].contains("192.0.2.9:7001") && details["data_waits"].contains("accept-data node-a"),
        "{details:?}"
    );
    let mut networks = v1::networks_client::NetworksClient::new(server.channel.clone());
    let for_doctor = networks.check_mesh(v1::CheckMeshRequest::default()).await.unwrap().into_inner();
    assert_eq!(for_doctor.problems.get("unconfirmed"), details.get("unconfirmed"));
    server.shutdown().await;
}
