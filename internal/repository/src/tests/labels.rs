//! Tests that a restore goes by the labels that the nodes report, where two deployments have a volume of one name.

use jaco_proto::v1::{self, ListVolumesResponse, RestoreBackupRequest};
use jaco_types::{ErrorCode, Requester};

use super::restores::{apply, backed_up};
use super::rig::{DB, Ended, FILES, Rig, end_of};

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

    let external = jaco_types::VolumeSpec { literal_name: Some(DB.into()), external: true, ..Default::default() };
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

    rig.set_state("b", jaco_types::NodeState::Down);
    restore(&rig, of("shop/db"), without_b()).await.1.unwrap();
    assert_eq!(rig.content("c", DB), rig.saved(DB), "a node that is down never answers");
}
