//! Tests that backups and restores follow the labels that nodes report when two deployments use the same volume name.

use std::time::Duration;

use jaco_proto::v1::{self, ListVolumesResponse, RestoreBackupRequest, backup_task_request};
use jaco_scheduler::intent::is_per_host;
use jaco_testkit::{deployed, deployment_name, hostname, service_name};
use jaco_types::{
    Deployment, DeploymentSpec, ErrorCode, NodeId, NodeState, Placement, Preview, Requester, Stored, Tombstone,
    VolumeCopy, VolumeSpec, Writer,
};

use super::restores::{apply, backed_up};
use super::rig::{DB, FILES, NEW_YEAR_2027, Rig, TaskResult, node, shop, wait_for_result};

/// Returns a volume list in which b reports that `owner` created the database volume.
fn labeled(owner: &str) -> ListVolumesResponse {
    let volume = |name: &str, host: &str, deployment: &str| v1::Volume {
        engine_name: name.into(),
        host: host.into(),
        deployment: deployment.into(),
        source: name.rsplit('_').next().unwrap().into(),
        ..Default::default()
    };
    ListVolumesResponse { volumes: vec![volume(DB, "b", owner), volume(FILES, "c", "shop")], ..Default::default() }
}

/// Returns a volume list to which b did not respond.
fn without_b() -> ListVolumesResponse {
    let mut listed = labeled("shop");
    listed.volumes.retain(|volume| volume.host != "b");
    listed.unanswered.insert("b".into(), "no answer in time".into());
    listed
}

fn of(name: &str) -> RestoreBackupRequest {
    RestoreBackupRequest { name: name.into(), ..Default::default() }
}

fn as_second_deployment(name: &str) -> RestoreBackupRequest {
    RestoreBackupRequest { second: "old".into(), dry_run: true, ..of(name) }
}

async fn restore(
    rig: &Rig,
    request: RestoreBackupRequest,
    listed: ListVolumesResponse,
) -> (v1::RestorePlan, TaskResult) {
    wait_for_result(rig.leader.restore(request, Requester::local(), listed, |_, _, _| Ok(()))).await
}

#[tokio::test(start_paused = true)]
async fn another_deployments_volume_is_overwritten_only_if_declared_external() {
    let rig = backed_up().await;
    let before = rig.content("b", DB);
    let error = restore(&rig, of("shop"), labeled("blog")).await.1.unwrap_err();
    assert_eq!(error.code, ErrorCode::Conflict);
    assert!(error.message.starts_with("the volume for shop/db on b belongs to deployment blog"), "{error}");
    assert_eq!([rig.content("b", DB), rig.content("c", FILES)], [before, rig.saved(FILES)]);

    let external = VolumeSpec { literal_name: Some(DB.into()), external: true, ..Default::default() };
    apply(&rig, |spec| _ = spec.volumes.insert("db".parse().unwrap(), external));
    restore(&rig, of("shop"), labeled("blog")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_overwritten_while_the_node_of_a_copy_has_not_listed_its_volumes() {
    let rig = backed_up().await;
    let before = [rig.content("b", DB), rig.content("c", FILES)];
    let text = "cannot determine the owner of shop/db because b did not list its volumes (no answer in time); \
                nothing was restored; run the command again once b responds or is marked down";
    for name in ["shop", "shop/db"] {
        let error = restore(&rig, of(name), without_b()).await.1.unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (ErrorCode::Unreachable, text));
        assert_eq!([rig.content("b", DB), rig.content("c", FILES)], before);
    }
    restore(&rig, of("shop/files"), without_b()).await.1.unwrap();

    rig.set_state("b", NodeState::Down);
    restore(&rig, of("shop/db"), without_b()).await.1.unwrap();
    assert_eq!(rig.content("c", DB), rig.saved(DB), "a node that is down never answers");
}

/// `other` also uses the database volume. It is the first writer, and the record names it as the creator.
async fn claimed_by(other: &str, external: bool) -> Rig {
    let mut rig = Rig::new().await;
    rig.shop = None;
    let mut spec = DeploymentSpec { name: deployment_name(other), ..shop() };
    let volume = VolumeSpec { literal_name: Some(DB.into()), external, ..Default::default() };
    spec.volumes.insert("db".parse().unwrap(), volume);
    let mut copy = record(&rig);
    copy.deployment = deployment_name(other);
    copy.writers.insert(Writer { deployment: deployment_name(other), service: service_name("db"), number: 0 });
    rig.cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
    rig.cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
    rig
}

fn record(rig: &Rig) -> VolumeCopy {
    rig.view().copy_on(DB, node("b")).unwrap().clone()
}

fn record_creator(rig: &Rig, creator: &str) {
    let copy = VolumeCopy { deployment: deployment_name(creator), ..record(rig) };
    rig.cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
}

fn label_as_shops(rig: &Rig) {
    rig.disk("b").lock().labels.insert(DB.into(), "shop".into());
}

/// Returns the deployment under which the newest backup stores the database volume.
fn saved_under(rig: &Rig) -> Option<String> {
    let repository = rig.repository();
    let path = crate::restic::volume_path(DB);
    let (label, _) = repository.snapshots.values().rev().find(|(_, paths)| paths.contains_key(&path))?;
    label.tags.iter().find_map(|tag| tag.strip_prefix("jaco-deployment=")).map(str::to_owned)
}

/// The only backup has no labels, like those of earlier versions, and stores the volume under `app`. The record names
/// `shop`.
async fn saved_under_app(external: bool) -> Rig {
    let rig = claimed_by("app", external).await;
    rig.back_up().await.unwrap();
    assert_eq!(saved_under(&rig).as_deref(), Some("app"));
    record_creator(&rig, "shop");
    rig.disk("b").lock().volumes.insert(DB.into(), vec![9]);
    rig
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_a_volume_under_the_deployment_of_its_label() {
    for (recorded, is_scheduled) in [("app", false), ("app", true), ("shop", false)] {
        let rig = claimed_by("app", false).await;
        record_creator(&rig, recorded);
        label_as_shops(&rig);
        if is_scheduled {
            rig.advance_clock(Duration::from_hours(4));
            rig.leader.run_due().await.unwrap();
        } else {
            rig.back_up().await.unwrap();
        }
        assert_eq!(saved_under(&rig).as_deref(), Some("shop"), "{recorded} {is_scheduled}");
        assert_eq!(record(&rig).name(), "shop/db");
        assert!(rig.status().volumes.iter().all(|volume| volume.deployment == "shop" && volume.saved_at_ms.is_some()));
    }
}

async fn claimed_by_preview_of(original: &str) -> Rig {
    let name = format!("{original}--pr-1");
    let rig = claimed_by(&name, false).await;
    let preview = Preview {
        name: deployment_name(&name),
        original: deployment_name(original),
        slot: 0,
        expires_at_ms: u64::MAX,
        began_empty_on: [].into(),
        has_ended: false,
        cleared_by: [].into(),
    };
    rig.cluster.write(|transaction| _ = transaction.put(preview)).unwrap();
    rig
}

#[tokio::test(start_paused = true)]
async fn backup_includes_a_volume_whose_first_writer_is_a_rejected_preview() {
    let rig = claimed_by_preview_of("app").await;
    label_as_shops(&rig);
    rig.back_up().await.unwrap();
    assert_eq!(saved_under(&rig).as_deref(), Some("shop"));
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_a_preview_claims_too_is_left_out_only_by_its_label() {
    for (label, expected) in [(None, Some("shop")), (Some("zed--pr-1"), None)] {
        let rig = claimed_by_preview_of("zed").await;
        rig.disk("b").lock().labels.extend(label.map(|label| (DB.to_owned(), label.to_owned())));
        rig.back_up().await.unwrap();
        assert_eq!(saved_under(&rig).as_deref(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_writer_does_not_hide_that_a_copy_belongs_to_a_global_service() {
    let rig = claimed_by("app", false).await;
    record_creator(&rig, "shop");
    apply(&rig, |spec| spec.services.get_mut("db").unwrap().placement = Placement::Global);
    assert!(is_per_host(&rig.view(), &record(&rig)));
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_has_seen_the_label_is_restored_for_its_deployment_without_the_node() {
    let rig = claimed_by("app", false).await;
    label_as_shops(&rig);
    rig.back_up().await.unwrap();
    assert_eq!(restore(&rig, as_second_deployment("shop"), without_b()).await.0.volumes.len(), 2);
    assert_eq!(
        restore(&rig, as_second_deployment("app"), without_b()).await.1.unwrap_err().code,
        ErrorCode::BackupNotFound
    );

    rig.set_state("b", NodeState::Down);
    let text =
        "the volume for app/db on b belongs to deployment shop, so it was left unchanged; rename the volume in app";
    assert_eq!(restore(&rig, of("app"), without_b()).await.1.unwrap_err().message, text);
    restore(&rig, of(""), without_b()).await.1.unwrap();
    assert_eq!(rig.content("c", DB), rig.saved(DB));
    assert_eq!(rig.disk("c").lock().labels[DB], "shop");
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_two_deployments_claim_is_not_restored_without_a_label() {
    let rig = saved_under_app(false).await;
    assert_eq!(
        restore(&rig, as_second_deployment("app"), without_b()).await.1.unwrap_err().code,
        ErrorCode::Unreachable
    );

    rig.set_state("b", NodeState::Down);
    let text = |name: &str, rival: &str| {
        format!(
            "deployments {name} and {rival} both claim volume jaco_shop_db on b, and neither the node nor the backup \
             identifies its owner; extract its files with restic and pass them to `jaco volume restore`"
        )
    };
    for (request, text) in [
        (as_second_deployment("app"), text("app", "shop")),
        (of("app"), text("app", "shop")),
        (of(""), text("shop", "app")),
    ] {
        let error = restore(&rig, request, without_b()).await.1.unwrap_err();
        assert_eq!((error.code, error.message), (ErrorCode::Conflict, text));
    }
    assert_eq!(rig.disk("c").with_content(), [FILES]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_no_other_deployment_claims_is_restored_without_a_label() {
    let rig = backed_up().await;
    assert_eq!(restore(&rig, as_second_deployment("shop"), without_b()).await.0.volumes.len(), 2);

    let rig = saved_under_app(true).await;
    assert_eq!(restore(&rig, as_second_deployment("app"), without_b()).await.0.volumes.len(), 1);
    rig.set_state("b", NodeState::Down);
    rig.cluster.write(|transaction| _ = transaction.delete::<Deployment>("app")).unwrap();
    restore(&rig, of(""), without_b()).await.1.unwrap();
    assert_eq!(rig.content("c", DB), rig.saved(DB));
}

const SAVED_UNDER_APP: &str = "shop/db on b is skipped because it was backed up under deployment app; restore it with `jaco backup restore \
     shop/db`";

#[tokio::test(start_paused = true)]
async fn a_restore_names_the_volume_that_backups_have_under_another_deployment() {
    let rig = saved_under_app(false).await;
    let (plan, result) = restore(&rig, of("shop"), labeled("shop")).await;
    assert_eq!(plan.unmet, [SAVED_UNDER_APP]);
    assert_eq!((result.unwrap_err().code, rig.content("c", FILES)), (ErrorCode::Conflict, rig.saved(FILES)));
    let only_on_b = RestoreBackupRequest { node: "b".into(), ..of("shop") };
    assert_eq!(restore(&rig, only_on_b, labeled("shop")).await.1.unwrap_err().message, SAVED_UNDER_APP);

    restore(&rig, of("shop/db"), labeled("shop")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));

    // The label applies even before a backup has corrected the record.
    let (plan, result) = restore(&rig, of("app"), labeled("app")).await;
    result.unwrap();
    assert_eq!(plan.volumes[0].name, "app/db");
}

#[tokio::test(start_paused = true)]
async fn advice_never_suggests_renaming_a_deleted_deployments_volume() {
    let rig = saved_under_app(false).await;
    record_creator(&rig, "app");
    rig.cluster.write(|transaction| _ = transaction.delete::<Deployment>("app")).unwrap();
    assert_eq!(restore(&rig, of("shop"), labeled("shop")).await.0.unmet, [SAVED_UNDER_APP]);
    let text = "the volume for app/db on b belongs to deployment shop, so it was left unchanged; to restore it for \
                shop, run `jaco backup restore shop/db`";
    assert_eq!(restore(&rig, of("app"), labeled("shop")).await.1.unwrap_err().message, text);
    restore(&rig, of("shop/db"), labeled("shop")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));
}

#[tokio::test(start_paused = true)]
async fn a_second_deployment_gets_the_data_of_another_only_if_the_first_declares_it_external() {
    let rig = saved_under_app(false).await;
    let (plan, result) = restore(&rig, as_second_deployment("app"), labeled("shop")).await;
    result.unwrap();
    assert_eq!(plan.volumes.len(), 0);
    assert_eq!(plan.notes[0], "Volume jaco_shop_db on b belongs to deployment shop, so its backup is skipped.");
    assert_eq!(restore(&rig, as_second_deployment("app"), labeled("app")).await.0.volumes.len(), 1);

    let rig = saved_under_app(true).await;
    assert_eq!(restore(&rig, as_second_deployment("app"), labeled("shop")).await.0.volumes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn restore_reports_skipping_a_volume_that_another_deployment_shares() {
    let rig = saved_under_app(true).await;
    let (plan, result) = restore(&rig, of("shop"), labeled("shop")).await;
    result.unwrap();
    let note = "shop/db is skipped because it is shared with deployment app and is part of that deployment's backups. \
                To restore it, run `jaco backup restore shop/db`.";
    assert!(plan.notes.iter().any(|found| found == note), "{:?}", plan.notes);
    restore(&rig, of("shop/db"), labeled("shop")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));
}

#[tokio::test(start_paused = true)]
async fn rejected_backup_corrects_no_record() {
    let bare = Rig::bare();
    record_creator(&bare, "app");
    label_as_shops(&bare);
    bare.back_up().await.unwrap_err();
    assert_eq!(record(&bare).name(), "app/db", "there is no repository");

    let rig = claimed_by("app", false).await;
    label_as_shops(&rig);
    let _lock = rig.leader.0.task_lock.try_lock().unwrap();
    let cases = [
        (true, "gone", "backups are paused"),
        (false, "gone", "deployment \"gone\" not found"),
        (false, "shop", "a backup, restore test"),
    ];
    for (is_paused, name, rejection) in cases {
        rig.set(|change| change.is_paused = Some(is_paused)).await.unwrap();
        let backup = backup_task_request::Backup { deployments: vec![name.into()] };
        let error = wait_for_result(rig.start(backup_task_request::Task::Backup(backup))).await.1.unwrap_err();
        assert!(error.message.starts_with(rejection), "{error}");
        assert_eq!(record(&rig).name(), "app/db", "{rejection}");
    }
}

async fn assert_db_has_no_backup(rig: &Rig) {
    let error = restore(rig, of("shop/db"), labeled("shop")).await.1.unwrap_err();
    assert_eq!((error.code, rig.content("b", DB)), (ErrorCode::BackupNotFound, vec![9]));
}

#[tokio::test(start_paused = true)]
async fn the_backup_of_an_earlier_volume_of_another_deployment_is_not_restored() {
    let rig = claimed_by("app", false).await;
    let of_app = Writer { deployment: deployment_name("app"), service: service_name("db"), number: 1 };
    let of_shop = Writer { deployment: deployment_name("shop"), service: service_name("db"), number: 0 };
    let earlier = VolumeCopy { writers: [of_app.clone()].into(), ..record(&rig) };
    rig.cluster.write(|transaction| _ = transaction.put(earlier)).unwrap();
    rig.back_up().await.unwrap();
    let anew = VolumeCopy { deployment: deployment_name("shop"), writers: [of_app, of_shop].into(), ..record(&rig) };
    rig.cluster.write(|transaction| _ = transaction.put(anew)).unwrap();
    rig.disk("b").lock().volumes.insert(DB.into(), vec![9]);
    assert_db_has_no_backup(&rig).await;

    // Both deployments' replicas have the same service name and index, and shop is applied after the backup.
    let rig = saved_under_app(false).await;
    let mut later = deployed(shop());
    later.revision.applied_at_ms = NEW_YEAR_2027 + 3_600_000;
    rig.cluster.write(|transaction| later.put_into(transaction)).unwrap();
    assert_db_has_no_backup(&rig).await;
}

#[tokio::test(start_paused = true)]
async fn plan_notes_that_it_uses_another_deployments_backup() {
    let rig = saved_under_app(false).await;
    let note = "shop/db was backed up as part of deployment app, and the backup does not record which deployment \
                created the volume. If app had its own volume of that name on b at the time, the backup contains that \
                volume's data.";
    assert_eq!(restore(&rig, of("shop/db"), labeled("shop")).await.0.notes, [note]);
}

#[tokio::test(start_paused = true)]
async fn two_deployments_that_have_each_lost_a_volume_of_one_name_get_their_own() {
    let mut rig = Rig::new().await;
    rig.shop = None;
    let mut blog = DeploymentSpec { name: deployment_name("blog"), ..shop() };
    blog.volumes.insert("db".parse().unwrap(), VolumeSpec { literal_name: Some(DB.into()), ..Default::default() });
    let writers = [Writer { deployment: deployment_name("blog"), service: service_name("db"), number: 0 }].into();
    let of_blog = VolumeCopy { node: node("a"), deployment: deployment_name("blog"), writers, ..record(&rig) };
    rig.cluster.write(|transaction| deployed(blog).put_into(transaction)).unwrap();
    rig.cluster.write(|transaction| _ = transaction.put(of_blog)).unwrap();
    let cases = [("a", "blog", 7_u8), ("b", "shop", 8)];
    for (host, _, content) in cases {
        rig.disk(host).lock().volumes.insert(DB.into(), vec![content]);
    }
    rig.back_up().await.unwrap();

    // New servers have taken over the names of both nodes.
    for (host, ..) in cases {
        let copy = rig.view().copy_on(DB, node(host)).unwrap().clone();
        let old = NodeId(copy.node.0 + 10);
        let lose = |transaction: &mut jaco_state::Transaction| {
            transaction.delete::<VolumeCopy>(copy.key());
            transaction.put(VolumeCopy { node: old, ..copy.clone() });
            transaction.put(Tombstone {
                node: old,
                hostname: hostname(host),
                public_keys: Vec::new(),
                removed_at_ms: 1,
            });
        };
        rig.cluster.write(lose).unwrap();
        rig.disk(host).lock().volumes.clear();
    }
    rig.restore(|request| request.node = "b".into()).await.1.unwrap();
    rig.restore(|_| {}).await.1.unwrap();
    for (host, creator, content) in cases {
        assert_eq!(rig.content(host, DB), [content]);
        assert_eq!(rig.disk(host).lock().labels[DB], creator);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_volume_with_a_deleted_creator_is_restored_for_the_writer_that_backed_it_up() {
    let of_b = RestoreBackupRequest { node: "b".into(), ..of("") };
    for request in [of(""), of_b, of("shop"), of("shop/db"), of("gone/db")] {
        let rig = backed_up().await;
        record_creator(&rig, "gone");
        rig.set_state("b", NodeState::Down);
        assert_eq!(restore(&rig, as_second_deployment("shop"), without_b()).await.0.volumes.len(), 2);
        rig.back_up().await.unwrap_err();
        assert_eq!(rig.listed().await, [false, true], "the newest backup lacks the volume");

        restore(&rig, request, without_b()).await.1.unwrap();
        assert_eq!(rig.content("c", DB), rig.saved(DB));
        assert_eq!(rig.disk("c").lock().labels[DB], "shop");
        assert_eq!(rig.view().copy_on(DB, node("c")).unwrap().name(), "shop/db");
    }
}

#[tokio::test(start_paused = true)]
async fn restore_fails_if_a_lost_volumes_newest_backup_is_under_its_deleted_creator() {
    for (label, text) in [(None, "shop and gone both claim"), (Some("gone"), "belongs to deployment gone")] {
        let rig = backed_up().await;
        record_creator(&rig, "gone");
        rig.disk("b").lock().labels.extend(label.map(|label| (DB.to_owned(), label.to_owned())));
        rig.back_up().await.unwrap();
        rig.set_state("b", NodeState::Down);
        let error = restore(&rig, of(""), without_b()).await.1.unwrap_err();
        assert!(error.code == ErrorCode::Conflict && error.message.contains(text), "{error}");
        assert_eq!(rig.disk("c").with_content(), [FILES]);
    }
}
