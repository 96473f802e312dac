//! Tests the admin commands and target validation.

use std::time::Duration;

use jaco_proto::v1::AddAlertTargetRequest;
use jaco_state::{Clock, Store};
use jaco_types::{AlertSilence, ClusterMeta, ErrorCode};

use super::rig::Rig;
use super::{add_request, mail_target, target};
use crate::{Command, DeliveryError, list};

fn silence(subject: &str, seconds: u64) -> Command {
    Command::Silence { subject: subject.into(), duration: Duration::from_secs(seconds) }
}

#[test]
fn invalid_target_is_rejected_with_advice_and_without_its_secret() {
    let chat = |chat: &'static str| move |request: &mut AddAlertTargetRequest| request.chat = chat.into();
    let recipient = |request: &mut AddAlertTargetRequest| {
        (request.from, request.to) = ("a@a.test".into(), vec!["b@a.test\r\nBcc: c@a.test".into()]);
    };
    for (checked, expected) in [
        (target("pager", "https://a/hunter2", |_| {}), "must be webhook, slack"),
        (target("slack", "hooks.slack.com/hunter2", |_| {}), "must start with https://"),
        (target("slack", "https://a/hunter2", chat("7")), "--chat is valid only for telegram"),
        (target("slack", "https://a/hunter2", |request| request.roots = "key".into()), "PEM certificates"),
        (target("ntfy", "https://me:hunter2@ntfy.sh/", |_| {}), "must end with the topic"),
        (target("telegram", "1:hunter2", |_| {}), "telegram target requires --chat"),
        (target("telegram", "hunter2", chat("7")), "requires a bot token"),
        (target("telegram", "1:hunter2", chat("my group")), "--chat must be a chat ID"),
        (target("mail", "smtp://me:hunter2@a", |_| {}), "mail target requires --from"),
        (target("mail", "smtp://me:hunter2@a", recipient), "is not a valid email address"),
        (mail_target("https://me:hunter2@a"), "must start with smtps://"),
        (mail_target("smtp://me:hunter2@a?tls=off"), "never sent without TLS"),
        (mail_target("smtp://me:12/hunter2@a"), "write / as %2F"),
        (mail_target("smtps://me:12?hunter2@a"), "write ? as %3F"),
    ] {
        let error = checked.err().expect(expected).message;
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
    assert_eq!(target("ntfy", "\u{feff}https://a:8/b\r\n", |_| {}).unwrap().host(), "a:8");
}

#[tokio::test(start_paused = true)]
async fn target_is_encrypted_has_a_unique_name_and_can_be_tested() {
    let rig = Rig::new(&["chat", "pager"]).await;
    let view = rig.cluster.store.view();
    assert!(view.records().all(|record| !String::from_utf8_lossy(&record.body).contains("hunter2")));
    assert!(!format!("{:?}", Vec::from_iter(view.audit())).contains("hunter2"));
    assert_eq!([true, false].map(|is_admin| list(&view, is_admin, 0).targets[0].host.clone()), ["chat", ""]);

    let add = async |name: &str| {
        let request = AddAlertTargetRequest { name: name.into(), ..add_request("slack", "https://a/") };
        rig.command(Command::Add(request)).await.map_err(|error| error.code)
    };
    assert_eq!([add("chat").await, add("A b").await], [Err(ErrorCode::NameConflict), Err(ErrorCode::ValidationFailed)]);
    let error = rig.command(Command::Remove("https://a/hunter2".into())).await.unwrap_err();
    assert!(error.code == ErrorCode::AlertTargetNotFound && !error.message.contains("hunter2"));

    rig.respond("pager", [Some(DeliveryError::Rejected("the server returned 403".into()))]);
    let tested = rig.alerts.test(&view, "", "ops").await.unwrap().failures;
    assert_eq!(tested, [("chat".into(), String::new()), ("pager".into(), "the server returned 403".into())].into());
    assert_eq!(rig.alerts.test(&view, "cha", "ops").await.unwrap_err().code, ErrorCode::AlertTargetNotFound);

    for number in 2..16 {
        add(&format!("t{number}")).await.unwrap();
    }
    assert_eq!(add("t16").await, Err(ErrorCode::RequestTooLarge));
}

#[tokio::test(start_paused = true)]
async fn a_silence_needs_a_known_subject_and_an_end() {
    let rig = Rig::new(&[]).await;
    for rejected in [silence("shpo", 60), silence("shop/db", 60), silence("shop", 31 * 86_400), silence("shop", 0)] {
        assert_eq!(rig.command(rejected).await.unwrap_err().code, ErrorCode::ValidationFailed);
    }
    for subject in ["*", "b", "shop", "shop/web", "node_down"] {
        rig.command(silence(subject, 60)).await.unwrap();
    }
    rig.command(silence("b", 0)).await.unwrap();
    assert_eq!(list(&rig.cluster.store.view(), false, rig.world.now_ms()).silences.len(), 4);
    rig.pass(60).await;
    assert_eq!(list(&rig.cluster.store.view(), false, rig.world.now_ms()).silences, []);
    rig.command(silence("c", 60)).await.unwrap();
    assert_eq!(rig.cluster.store.view().count::<AlertSilence>(), 1);
}

#[tokio::test(start_paused = true)]
async fn no_record_is_written_while_a_node_could_not_read_it() {
    let rig = Rig::new(&[]).await;
    let meta = ClusterMeta { feature_level: ClusterMeta::ALERTS_LEVEL - 1, ..jaco_testkit::cluster_meta() };
    let index = rig.cluster.write(|transaction| _ = transaction.put(meta)).unwrap().index;
    rig.set_state("c", jaco_types::NodeState::Down);
    for command in [Command::Add(add_request("slack", "https://a/")), silence("*", 60)] {
        assert_eq!(rig.command(command).await.unwrap_err().code, ErrorCode::VersionIncompatible);
    }
    rig.pass(600).await;
    assert_eq!(rig.cluster.store.view().index(), index + 1);
}
