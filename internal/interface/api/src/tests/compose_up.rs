//! Tests what the daemon decides about the `compose-up` mode.

use jaco_manifest::{ParsingMode, with_leave_marker, with_mode_marker};
use jaco_types::ClusterMeta;

use super::*;

#[tokio::test]
async fn only_an_explicit_choice_leaves_compose_up() {
    let server = Server::cluster().await;
    let cluster = server.store.view().cluster().unwrap().clone();
    server.write(|transaction| {
        transaction.put(ClusterMeta { feature_level: jaco_consensus::FEATURE_LEVEL, ..cluster });
    });
    let mode_after = async |keys: &str, compose_yaml: String| {
        let jaco_yaml = format!("deployment: mail\n{keys}");
        server.deploy().apply(v1::ApplyRequest { jaco_yaml, compose_yaml, ..Default::default() }).await.unwrap();
        server.store.view().active_spec(&"mail".parse().unwrap()).unwrap().is_compose_up
    };
    let plain = "services: {web: {image: 'web:1'}}\n";
    let from_older_client = || with_mode_marker(plain, false);
    for (keys, compose, is_kept) in [
        ("", from_older_client(), true),
        ("", plain.to_owned(), true),
        ("reading: compose\n", from_older_client(), false),
        ("", with_leave_marker(&from_older_client()), false),
    ] {
        assert!(mode_after("", ParsingMode::ComposeUp.mark(plain)).await);
        assert_eq!(mode_after(keys, compose.clone()).await, is_kept, "{keys}{compose}");
    }
}
