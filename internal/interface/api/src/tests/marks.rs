//! Tests how a cloned node responds, and what the status reports about nodes that were cloned or restored from a
//! snapshot.

use jaco_consensus::Sighting;
use jaco_types::NodeMark;

use super::*;

#[tokio::test]
async fn a_copy_answers_with_what_it_is_and_only_a_copy_is_reset() {
    let server = Server::cluster().await;
    let mut cluster = ClusterClient::new(server.channel.clone());
    assert_eq!(code(cluster.node_reset(v1::NodeResetRequest {}).await), ErrorCode::Conflict);
    *server.fake.original.lock().unwrap() = Some("192.0.2.1:7001".to_owned());
    let refusal = server.apply(JACO, COMPOSE).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::NodeIsCopy);
    assert!(refusal.message.contains("192.0.2.1:7001") && refusal.message.contains("jaco node reset"), "{refusal:?}");
    assert_eq!(code(cluster.status(v1::ClusterStatusRequest {}).await), ErrorCode::NodeIsCopy);
    assert_eq!(code(cluster.node_join(v1::NodeJoinRequest::default()).await), ErrorCode::NodeIsCopy);
    cluster.node_reset(v1::NodeResetRequest {}).await.unwrap();
    assert_eq!(*server.fake.original.lock().unwrap(), None);
    server.end().await;
}

#[tokio::test]
async fn the_status_names_a_copy_and_data_that_waits() {
    let server = Server::cluster().await;
    let node = NodeId(1);
    server.write(|transaction| {
        transaction.put(NodeMark { data_waits: true, ..NodeMark::unmarked(node) });
    });
    *server.fake.sightings.lock().unwrap() = vec![
        (node, Sighting::Copy("192.0.2.9:7001".to_owned())),
        (node, Sighting::Unconfirmed),
        (NodeId(2), Sighting::PutBack),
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
    server.end().await;
}
