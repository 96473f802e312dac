//! Tests that a restore goes by the labels that the nodes report, where two deployments have a volume of one name.

use jaco_proto::v1::{self, ListVolumesResponse, RestoreBackupRequest};
use jaco_testkit::{deployed, deployment_name, service_name};
use jaco_types::{DeploymentSpec, ErrorCode, NodeState, Requester, VolumeSpec, Writer};

use super::restores::{apply, backed_up};
use super::rig::{DB, Ended, FILES, Rig, end_of, node, shop};

/// The list in which b reports that `owner` has made the volume of the database.
fn labelled(owner: &str) -> ListVolumesResponse {
    let volume = |name: &str, host: &str, deployment: &str| v1::Volume {
        engine_name: name.into(),
        host: host.into(),
        deployment: deployment.into(),
        ..Default::default()
    };
    ListVolumesResponse { volumes: vec![volume(DB, "b", owner), volume(FILES, "c", "shop")], ..Default::default() }
}

/// The list that b has not answered.
fn without_b() -> ListVolumesResponse {
    let mut listed = labelled("shop");
    listed.volumes.retain(|volume| volume.host != "b");
    listed.unanswered.insert("b".into(), "no answer in time".into());
    listed
}

fn of(name: &str) -> RestoreBackupRequest {
    RestoreBackupRequest { name: name.into(), ..Default::default() }
}

async fn restore(rig: &Rig, request: RestoreBackupRequest, listed: ListVolumesResponse) -> (v1::RestorePlan, Ended) {
    end_of(rig.leader.restore(request, Requester::local(), listed, |_, _, _| Ok(()))).await
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_another_deployment_has_made_is_overwritten_only_if_it_is_declared_external() {
    let rig = backed_up().await;
    let before = rig.content("b", DB);
    let error = restore(&rig, of("shop"), labelled("blog")).await.1.unwrap_err();
    assert_eq!(error.code, ErrorCode::Conflict);
    assert!(error.message.starts_with("on b the volume of shop/db belongs to deployment blog"), "{error}");
    assert_eq!([rig.content("b", DB), rig.content("c", FILES)], [before, rig.saved(FILES)]);

    let external = VolumeSpec { literal_name: Some(DB.into()), external: true, ..Default::default() };
    apply(&rig, |spec| _ = spec.volumes.insert("db".parse().unwrap(), external));
    restore(&rig, of("shop"), labelled("blog")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_overwritten_while_the_node_of_a_copy_has_not_listed_its_volumes() {
    let rig = backed_up().await;
    let before = [rig.content("b", DB), rig.content("c", FILES)];
    let text = "b has not listed its volumes (no answer in time), so it is not known whose data shop/db has there, \
                and nothing was restored; run the command again once b answers or is down";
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

/// `app` has the database's volume too, and is its first writer. So the one backup has the volume under `app`.
async fn saved_under_app(external: bool) -> Rig {
    let mut rig = Rig::new().await;
    let mut app = DeploymentSpec { name: deployment_name("app"), ..shop() };
    let volume = VolumeSpec { literal_name: Some(DB.into()), external, ..Default::default() };
    app.volumes.insert("db".parse().unwrap(), volume);
    let mut copy = rig.view().copy_on(DB, node("b")).unwrap().clone();
    copy.writers.insert(Writer { deployment: deployment_name("app"), service: service_name("db"), number: 0 });
    rig.cluster.write(|transaction| deployed(app).put_into(transaction)).unwrap();
    rig.cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
    rig.back_up().await.unwrap();
    rig.shop = None;
    rig
}

#[tokio::test(start_paused = true)]
async fn a_restore_names_the_volume_that_backups_have_under_another_deployment() {
    let rig = saved_under_app(false).await;
    let text = "backups have shop/db of b under deployment app, which has a volume of the same name, so it is left \
                out; restore it with `jaco backup restore shop/db`, and rename the volume of app";
    let (plan, ended) = restore(&rig, of("shop"), labelled("shop")).await;
    assert_eq!(plan.unmet, [text]);
    assert_eq!((ended.unwrap_err().code, rig.content("c", FILES)), (ErrorCode::Conflict, rig.saved(FILES)));
    let only_on_b = RestoreBackupRequest { node: "b".into(), ..of("shop") };
    assert_eq!(restore(&rig, only_on_b, labelled("shop")).await.1.unwrap_err().message, text);

    restore(&rig, of("shop/db"), labelled("shop")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));

    // The data is that of app.
    restore(&rig, of("shop"), labelled("app")).await.1.unwrap();
    rig.set_state("b", NodeState::Down);
    assert_eq!(restore(&rig, of("shop"), without_b()).await.0.unmet, [text], "no label tells");
}

#[tokio::test(start_paused = true)]
async fn a_second_deployment_gets_the_data_of_another_only_if_the_first_declares_it_external() {
    let beside = || RestoreBackupRequest { second: "old".into(), dry_run: true, ..of("app") };
    let rig = saved_under_app(false).await;
    let (plan, ended) = restore(&rig, beside(), labelled("shop")).await;
    ended.unwrap();
    assert_eq!(plan.volumes.len(), 0);
    assert_eq!(plan.notes[0], "On b the volume jaco_shop_db belongs to deployment shop, so its backup is left out.");
    assert_eq!(restore(&rig, beside(), labelled("app")).await.0.volumes.len(), 1);

    let rig = saved_under_app(true).await;
    assert_eq!(restore(&rig, beside(), labelled("shop")).await.0.volumes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_restore_says_that_it_leaves_out_a_volume_that_another_deployment_shares() {
    let rig = saved_under_app(true).await;
    let (plan, ended) = restore(&rig, of("shop"), labelled("shop")).await;
    ended.unwrap();
    let note = "shop/db is left out: app uses it too, and backups have it under app. `jaco backup restore shop/db` \
                restores it.";
    assert!(plan.notes.iter().any(|found| found == note), "{:?}", plan.notes);
    restore(&rig, of("shop/db"), labelled("shop")).await.1.unwrap();
    assert_eq!(rig.content("b", DB), rig.saved(DB));
}
