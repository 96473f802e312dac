//! Tests backups and restores of a worker's volumes, which pass through a manager.

use std::sync::atomic::Ordering;

use jaco_state::Store;
use jaco_types::{Node, NodeRole};

use super::rig::{DB, FILES, Rig, node};

/// Returns a rig in which b is a worker, and fails every restic command.
async fn with_worker() -> Rig {
    let rig = Rig::new().await;
    let worker =
        Node { role: NodeRole::Worker, ..rig.cluster.view().get::<Node>(&node("b").to_string()).unwrap().clone() };
    rig.cluster.write(|transaction| _ = transaction.put(worker)).unwrap();
    rig.repository().fault = Some(|host, _| host == "b");
    rig
}

#[tokio::test(start_paused = true)]
async fn a_workers_volume_is_backed_up_and_restored_without_its_access_to_the_repository() {
    let mut rig = with_worker().await;
    rig.back_up().await.unwrap();
    rig.assert_undisturbed().await;
    rig.shop = None;
    let saved = [rig.saved(DB), rig.saved(FILES)];
    assert!(!saved[0].is_empty() && rig.content("b", DB) != saved[0]);
    rig.restore(|request| request.name = "shop".into()).await.1.unwrap();
    assert_eq!([rig.content("b", DB), rig.content("c", FILES)], saved);
    assert!(rig.disk("a").lock().volumes.is_empty(), "the manager keeps no copy");
    jaco_testkit::eventually("the worker's permission ends", async || {
        rig.view().count::<jaco_types::VolumeTransfer>() == 0
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_to_a_worker_that_is_cut_at_any_message_leaves_old_or_restored_data() {
    for messages in 0.. {
        let mut rig = with_worker().await;
        rig.back_up().await.unwrap();
        rig.shop = None;
        let (saved, before) = (rig.saved(DB), rig.content("b", DB));
        rig.messages_left.store(messages, Ordering::Relaxed);
        let is_restored = rig.restore(|request| request.name = "shop/db".into()).await.1.is_ok();
        let content = rig.content("b", DB);
        assert!(content == saved || (content == before && !is_restored), "after {messages} messages");
        if is_restored {
            return assert!(messages > 5);
        }
        assert!(messages < 200, "the restore never succeeds");
    }
}
