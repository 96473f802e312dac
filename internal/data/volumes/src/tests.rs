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
const MOST_MESSAGES: u64 = 200;

fn a_move() -> Verb {
    Verb::Move(jaco_testkit::hostname("new"))
}

async fn ended(events: Answers<v1::VolumeEvent>) -> Result<Vec<u8>, UserError> {
    let events: Vec<_> = events.map_ok(|event| event.event.unwrap()).try_collect().await?;
    assert!(matches!(events.last(), Some(Event::Done(_))), "{events:?}");
    let data = |event| if let Event::Data(piece) = event { piece } else { Vec::new() };
    Ok(events.into_iter().flat_map(data).collect())
}

#[tokio::test(start_paused = true)]
async fn a_cut_after_any_message_between_the_nodes_loses_no_write() {
    for messages in 0..MOST_MESSAGES {
        let rig = Rig::new();
        rig.messages_left.store(messages, Ordering::Relaxed);
        let result = ended(rig.start(a_move(), [])).await;
        rig.assert_whole_on(if result.is_ok() { NEW } else { OLD }).await;
        let Err(error) = result else {
            assert!(messages > 20, "a move of two volumes has more than {messages} messages");
            return;
        };
        assert!(error.message.starts_with("nothing was moved, because of the new node"), "{error}");
        rig.messages_left.store(u64::MAX, Ordering::Relaxed);
        ended(rig.start(a_move(), [])).await.unwrap();
        rig.assert_whole_on(NEW).await;
    }
    panic!("no move has succeeded");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_goes_at_any_moment_loses_no_write() {
    let mut ends = Vec::new();
    for millis in (0..3_000).step_by(5) {
        let rig = Rig::new();
        *rig.commit.lock().unwrap() = Commit::Slow;
        drop(tokio::time::timeout(Duration::from_millis(millis), ended(rig.start(a_move(), []))).await);
        sleep(Duration::from_secs(5)).await;
        ends.push(rig.data_node());
        rig.assert_whole_on(rig.data_node()).await;
    }
    ends.dedup();
    assert_eq!(ends, [OLD, NEW]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_without_an_answer_keeps_the_services_stopped_until_it_is_decided() {
    for (commit, node) in [(Commit::AnswerLost, NEW), (Commit::ArrivesAfter(3), NEW), (Commit::ArrivesAfter(600), OLD)]
    {
        let rig = Rig::new();
        *rig.commit.lock().unwrap() = commit;
        let result = ended(rig.start(a_move(), [])).await;
        assert_eq!(result.is_ok(), node == NEW, "{commit:?}: {result:?}");
        sleep(Duration::from_secs(700)).await;
        rig.assert_whole_on(node).await;
    }
}

/// A removal or restore on the destination would change the data that the commit makes valid.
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

        assert_eq!(ended(events).await.is_ok(), node == NEW);
        assert!(rig.disk(NEW).lock().open.is_empty(), "the operator's next command would be refused");
        rig.assert_whole_on(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_without_room_for_all_volumes_gets_no_byte_and_nothing_stops() {
    let rig = Rig::new();
    rig.disk(NEW).lock().free_bytes = 2 * rig::FIRST_BYTES as u64;
    let older = [(NAMES[0].to_owned(), vec![1])].into();
    rig.disk(NEW).lock().volumes.clone_from(&older);
    let error = ended(rig.start(a_move(), [])).await.unwrap_err();
    assert!(error.code == ErrorCode::DiskFull && error.message.contains("make room"), "{error}");
    assert_eq!(rig.disk(NEW).lock().volumes, older);
    assert_eq!(rig.disk(OLD).lock().stops, 0);
    rig.assert_whole_on(OLD).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_that_is_deleted_during_a_move_stays_where_it_was() {
    let rig = Rig::new();
    let events = rig.start(a_move(), []);
    sleep(Duration::from_millis(50)).await;
    rig.delete_deployment();
    assert_eq!(ended(events).await.unwrap_err().code, ErrorCode::Conflict);
    assert_eq!(rig.disk(OLD).lock().stops, 0);
    rig.assert_whole_on(OLD).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_of_one_moment_and_a_client_that_takes_nothing_ends_it() {
    let rig = Rig::new();
    let archive = ended(rig.start(Verb::Backup, [])).await.unwrap();
    assert_eq!(archive, rig.disk(OLD).lock().volumes[NAMES[0]]);
    sleep(Duration::from_secs(30)).await;
    let unread = rig.start(Verb::Backup, []);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(rig.disk(OLD).lock().holds, 1);
    sleep(SILENCE_LIMIT).await;
    rig.assert_whole_on(OLD).await;
    assert!(ended(unread).await.unwrap_err().message.contains("incomplete"));
}

#[tokio::test(start_paused = true)]
async fn a_restore_changes_nothing_unless_its_archive_arrives_whole() {
    let (rig, piece) = (Rig::new(), || Ok(bytes::Bytes::from_static(b"new")));
    ended(rig.start(Verb::Restore(Restore::default()), [piece(), Err(cut_off("gone"))])).await.unwrap_err();
    rig.assert_whole_on(OLD).await;
    let command =
        Command { volume: NAMES[0].to_owned(), verb: Verb::Restore(Restore::default()), identity: "local".to_owned() };
    let silent = stream::iter([piece()]).chain(stream::pending()).boxed();
    assert!(ended(rig.old.start(command, silent)).await.unwrap_err().message.contains("stopped sending"));
    rig.assert_whole_on(OLD).await;
    ended(rig.start(Verb::Restore(Restore::default()), [piece(), piece()])).await.unwrap();
    assert!(rig.disk(OLD).lock().volumes[NAMES[0]].starts_with(b"newnew"));
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_for_a_backup_and_does_not_write_to_the_copy_that_a_move_has_left() {
    let restore = |rig: &Rig| ended(rig.start(Verb::Restore(Restore::default()), [Ok("restored".into())]));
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
    let (moved, refused) = tokio::join!(ended(moving), restore(&rig));
    moved.unwrap();
    assert!(refused.unwrap_err().message.contains("was moved") && !is_restored(&rig));
}

#[tokio::test(start_paused = true)]
async fn a_restore_keeps_what_it_replaces_unless_it_is_told_not_to() {
    let rig = Rig::new();
    for (content, discards_content) in [("first", true), ("second", false), ("third", true)] {
        ended(rig.start(Verb::Restore(Restore { discards_content, deployment: None }), [Ok(content.into())]))
            .await
            .unwrap();
    }
    let kept = rig.disk(OLD).lock().kept_aside.clone();
    assert!(kept.len() == 1 && kept[0].starts_with(b"first"), "{kept:?}");
}

#[tokio::test(start_paused = true)]
async fn a_move_goes_on_without_a_volume_only_if_that_never_had_data() {
    for (is_written, node) in [(true, OLD), (false, NEW)] {
        let rig = Rig::new();
        rig.lose(NAMES[1], is_written);
        assert_eq!(ended(rig.start(a_move(), [])).await.is_ok(), !is_written);
        assert_eq!(rig.data_node(), node);
    }
}

#[test]
fn a_refusal_of_the_new_node_keeps_its_code_and_details() {
    let no_room = error::ReceiveError::NoRoom { needed_bytes: 1_500_000, free_bytes: 1_400_000 };
    let text = "nothing was moved, because of the new node: it has 1 MiB free for volumes, and the move needs 2 MiB; \
                make room, or choose another node";
    let expected =
        UserError::new(ErrorCode::DiskFull, text).with("needed_bytes", 1_500_000).with("free_bytes", 1_400_000);
    assert_eq!(UserError::from(error::MoveError::NewNode(no_room.into())), expected);
}

/// The sender planned this move just before another move committed.
#[tokio::test(start_paused = true)]
async fn a_move_does_not_clear_the_valid_copy_of_its_new_node() {
    use v1::receive_volume_request::{Message, Start};
    let (rig, start) = (Rig::new(), Start { engine_name: NAMES[0].to_owned(), needed_bytes: 0 });
    let messages = stream::iter([v1::ReceiveVolumeRequest { message: Some(Message::Start(start)) }]).boxed();
    let answers: Result<Vec<_>, _> = rig.old.receive(messages).try_collect().await;
    rig.assert_whole_on(OLD).await;
    assert_eq!(answers.unwrap_err().code, ErrorCode::Conflict);
}

#[tokio::test(start_paused = true)]
async fn of_another_compose_project_only_what_is_asked_for_is_told_and_nothing_twice() {
    let rig = Rig::new();
    let made = [("shop", "shop_data"), ("shop", "pg"), ("blog", "uploads"), ("blog", "blog_data")];
    rig.disk(OLD).lock().of_compose = Vec::from(made.map(|(project, name)| v1::ComposeVolume {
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
    let found = rig.old.of_compose(&wanted).await.unwrap();
    let names = |volumes: Vec<v1::ComposeVolume>| Vec::from_iter(volumes.into_iter().map(|volume| volume.name));
    assert_eq!(names(found.volumes), ["shop_data", "pg", "uploads"]);
    assert_eq!(names(found.from_folder), ["uploads", "blog_data"]);
    assert_eq!(names(found.with_key), ["blog_data"]);
}
