//! Tests volume commands between two in-process nodes, with the connection interrupted after each message in turn.

mod frozen;
mod labels;
mod previews;
mod rig;

use std::sync::atomic::Ordering;

use jaco_proto::v1::volume_event::Event;
use jaco_types::ErrorCode;
use tokio::time::sleep;

use self::rig::{Commit, NAMES, NEW, OLD, Rig};
use super::*;

/// More messages than a move exchanges in either direction.
const MAX_MESSAGES: u64 = 200;

fn a_move() -> Verb {
    Verb::Move(jaco_testkit::hostname("new"))
}

async fn wait_for_result(events: CallResponses<v1::VolumeEvent>) -> Result<Vec<u8>, UserError> {
    let events: Vec<_> = events.map_ok(|event| event.event.unwrap()).try_collect().await?;
    assert!(matches!(events.last(), Some(Event::Done(_))), "{events:?}");
    let data = |event| if let Event::Data(chunk) = event { chunk } else { Vec::new() };
    Ok(events.into_iter().flat_map(data).collect())
}

#[tokio::test(start_paused = true)]
async fn interruption_after_any_message_between_the_nodes_loses_no_write() {
    for messages in 0..MAX_MESSAGES {
        let rig = Rig::new();
        rig.messages_left.store(messages, Ordering::Relaxed);
        let result = wait_for_result(rig.start(a_move(), [])).await;
        rig.assert_intact_on(if result.is_ok() { NEW } else { OLD }).await;
        let Err(error) = result else {
            assert!(messages > 20, "a move of two volumes has more than {messages} messages");
            return;
        };
        assert!(error.message.starts_with("nothing was moved because of an error on the destination node"), "{error}");
        rig.messages_left.store(u64::MAX, Ordering::Relaxed);
        wait_for_result(rig.start(a_move(), [])).await.unwrap();
        rig.assert_intact_on(NEW).await;
    }
    panic!("no move has succeeded");
}

#[tokio::test(start_paused = true)]
async fn client_disconnect_at_any_time_loses_no_write() {
    let mut ends = Vec::new();
    for millis in (0..3_000).step_by(5) {
        let rig = Rig::new();
        *rig.commit.lock().unwrap() = Commit::Slow;
        drop(tokio::time::timeout(Duration::from_millis(millis), wait_for_result(rig.start(a_move(), []))).await);
        sleep(Duration::from_secs(5)).await;
        ends.push(rig.data_node());
        rig.assert_intact_on(rig.data_node()).await;
    }
    ends.dedup();
    assert_eq!(ends, [OLD, NEW]);
}

#[tokio::test(start_paused = true)]
async fn commit_without_a_response_keeps_services_stopped_until_its_outcome_is_known() {
    for (commit, node) in
        [(Commit::ResponseLost, NEW), (Commit::ArrivesAfter(3), NEW), (Commit::ArrivesAfter(600), OLD)]
    {
        let rig = Rig::new();
        *rig.commit.lock().unwrap() = commit;
        let result = wait_for_result(rig.start(a_move(), [])).await;
        assert_eq!(result.is_ok(), node == NEW, "{commit:?}: {result:?}");
        sleep(Duration::from_secs(700)).await;
        rig.assert_intact_on(node).await;
    }
}

/// A removal or restore on the destination would change the data that the commit makes current.
#[tokio::test(start_paused = true)]
async fn no_other_command_gets_the_new_copy_until_its_move_is_decided() {
    for (commit, node) in [(Commit::ArrivesAfter(8), NEW), (Commit::ArrivesAfter(600), OLD)] {
        let rig = Rig::new();
        *rig.commit.lock().unwrap() = commit;
        let events = rig.start(a_move(), []);
        while matches!(*rig.commit.lock().unwrap(), Commit::ArrivesAfter(_)) {
            sleep(Duration::from_millis(1)).await;
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!(rig.disk(NEW).lock().open, NAMES);

        assert_eq!(wait_for_result(events).await.is_ok(), node == NEW);
        assert!(rig.disk(NEW).lock().open.is_empty(), "the operator's next command would be refused");
        rig.assert_intact_on(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn destination_without_enough_space_receives_no_data_and_nothing_stops() {
    let rig = Rig::new();
    rig.disk(NEW).lock().free_bytes = 2 * rig::FIRST_BYTES as u64;
    let older = [(NAMES[0].to_owned(), vec![1])].into();
    rig.disk(NEW).lock().volumes.clone_from(&older);
    let error = wait_for_result(rig.start(a_move(), [])).await.unwrap_err();
    assert!(error.code == ErrorCode::DiskFull && error.message.contains("free up space"), "{error}");
    assert_eq!(rig.disk(NEW).lock().volumes, older);
    assert_eq!(rig.disk(OLD).lock().stops, 0);
    rig.assert_intact_on(OLD).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_that_is_deleted_during_a_move_stays_where_it_was() {
    let rig = Rig::new();
    let events = rig.start(a_move(), []);
    sleep(Duration::from_millis(50)).await;
    rig.delete_deployment();
    assert_eq!(wait_for_result(events).await.unwrap_err().code, ErrorCode::Conflict);
    assert_eq!(rig.disk(OLD).lock().stops, 0);
    rig.assert_intact_on(OLD).await;
}

#[tokio::test(start_paused = true)]
async fn backup_is_consistent_and_times_out_if_the_client_stops_reading() {
    let rig = Rig::new();
    let archive = wait_for_result(rig.start(Verb::Backup, [])).await.unwrap();
    assert_eq!(archive, rig.disk(OLD).lock().volumes[NAMES[0]]);
    sleep(Duration::from_secs(30)).await;
    let unread = rig.start(Verb::Backup, []);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(rig.disk(OLD).lock().locks, 1);
    sleep(CLIENT_IDLE_TIMEOUT).await;
    rig.assert_intact_on(OLD).await;
    assert!(wait_for_result(unread).await.unwrap_err().message.contains("incomplete"));
}

#[tokio::test(start_paused = true)]
async fn restore_changes_nothing_unless_its_archive_arrives_intact() {
    let (rig, chunk) = (Rig::new(), || Ok(bytes::Bytes::from_static(b"new")));
    wait_for_result(rig.start(Verb::Restore(Restore::default()), [chunk(), Err(interrupted("gone"))]))
        .await
        .unwrap_err();
    rig.assert_intact_on(OLD).await;
    let command =
        Command { volume: NAMES[0].to_owned(), verb: Verb::Restore(Restore::default()), identity: "local".to_owned() };
    let stalled = stream::iter([chunk()]).chain(stream::pending()).boxed();
    assert!(wait_for_result(rig.old.start(command, stalled)).await.unwrap_err().message.contains("stopped sending"));
    rig.assert_intact_on(OLD).await;
    wait_for_result(rig.start(Verb::Restore(Restore::default()), [chunk(), chunk()])).await.unwrap();
    assert!(rig.disk(OLD).lock().volumes[NAMES[0]].starts_with(b"newnew"));
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_for_a_backup_and_does_not_write_to_the_copy_that_a_move_has_left() {
    let restore = |rig: &Rig| wait_for_result(rig.start(Verb::Restore(Restore::default()), [Ok("restored".into())]));
    let is_restored = |rig: &Rig| rig.disk(OLD).lock().volumes[NAMES[0]].starts_with(b"restored");
    let rig = Rig::new();
    let backup = rig.old.disk().open(NAMES[0]).await.unwrap();
    let mut waiting = std::pin::pin!(restore(&rig));
    assert!(tokio::time::timeout(Duration::from_mins(10), &mut waiting).await.is_err() && !is_restored(&rig));
    assert!(restore(&rig).await.unwrap_err().message.contains("another restore"), "it would replace the first");
    drop(backup);
    waiting.await.unwrap();
    assert!(is_restored(&rig));

    let rig = Rig::new();
    let moving = rig.start(a_move(), []);
    while rig.disk(OLD).lock().open.is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let (moved, rejected) = tokio::join!(wait_for_result(moving), restore(&rig));
    moved.unwrap();
    assert!(rejected.unwrap_err().message.contains("was moved") && !is_restored(&rig));
}

#[tokio::test(start_paused = true)]
async fn restore_saves_the_replaced_content_unless_discard_is_set() {
    let rig = Rig::new();
    for (content, discards_content) in [("first", true), ("second", false), ("third", true)] {
        wait_for_result(rig.start(Verb::Restore(Restore { discards_content, deployment: None }), [Ok(content.into())]))
            .await
            .unwrap();
    }
    let kept = rig.disk(OLD).lock().saved_contents.clone();
    assert!(kept.len() == 1 && kept[0].starts_with(b"first"), "{kept:?}");
}

#[tokio::test(start_paused = true)]
async fn a_move_goes_on_without_a_volume_only_if_that_never_had_data() {
    for (is_written, node) in [(true, OLD), (false, NEW)] {
        let rig = Rig::new();
        rig.lose(NAMES[1], is_written);
        assert_eq!(wait_for_result(rig.start(a_move(), [])).await.is_ok(), !is_written);
        assert_eq!(rig.data_node(), node);
    }
}

#[test]
fn destination_error_keeps_its_code_and_details() {
    let no_space = error::ReceiveError::InsufficientSpace { needed_bytes: 1_500_000, free_bytes: 1_400_000 };
    let text = "nothing was moved because of an error on the destination node: it has 1 MiB free for volumes, but \
                the move needs 2 MiB; free up space, or choose another node";
    let expected =
        UserError::new(ErrorCode::DiskFull, text).with("needed_bytes", 1_500_000).with("free_bytes", 1_400_000);
    assert_eq!(UserError::from(error::MoveError::Destination(no_space.into())), expected);
}

/// The sender planned this move just before another move committed.
#[tokio::test(start_paused = true)]
async fn a_move_does_not_clear_the_valid_copy_of_its_new_node() {
    use v1::receive_volume_request::{Message, Start};
    let (rig, start) = (Rig::new(), Start { engine_name: NAMES[0].to_owned(), needed_bytes: 0 });
    let messages = stream::iter([v1::ReceiveVolumeRequest { message: Some(Message::Start(start)) }]).boxed();
    let responses: Result<Vec<_>, _> = rig.old.receive(messages).try_collect().await;
    rig.assert_intact_on(OLD).await;
    assert_eq!(responses.unwrap_err().code, ErrorCode::Conflict);
}

#[tokio::test(start_paused = true)]
async fn only_requested_volumes_of_other_compose_projects_are_listed_once_each() {
    let rig = Rig::new();
    let created = [("shop", "shop_data"), ("shop", "pg"), ("blog", "uploads"), ("blog", "blog_data")];
    rig.disk(OLD).lock().of_compose = Vec::from(created.map(|(project, name)| v1::ComposeVolume {
        project: project.into(),
        name: name.into(),
        key: name.rsplit('_').next().unwrap().into(),
        ..Default::default()
    }));
    let wanted = v1::ComposeVolumesRequest {
        images: Vec::new(),
        projects: vec!["shop".into()],
        names: ["pg", "uploads", "absent"].map(String::from).into(),
        folders: ["/srv/shop", "/srv/blog", "/srv/blog"].map(String::from).into(),
        keys: vec!["data".into()],
    };
    let found = rig.old.compose_volumes(&wanted).await.unwrap();
    let names = |volumes: Vec<v1::ComposeVolume>| Vec::from_iter(volumes.into_iter().map(|volume| volume.name));
    assert_eq!(names(found.volumes), ["shop_data", "pg", "uploads"]);
    assert_eq!(names(found.from_folder), ["uploads", "blog_data"]);
    assert_eq!(names(found.with_key), ["blog_data"]);
}
