//! Tests that commands follow a volume's label when its record names another deployment.

use jaco_state::Transaction;
use jaco_testkit::deployment_name;
use jaco_types::{Preview, VolumeCopy};

use super::*;

fn label(rig: &Rig, volume: &str, deployment: &str) {
    let listed = v1::Volume { engine_name: volume.into(), deployment: deployment.into(), ..Default::default() };
    rig.disk(OLD).lock().listed.push(listed);
}

fn restore_for(deployment: &str) -> Verb {
    Verb::Restore(Restore { discards_content: true, deployment: Some(deployment_name(deployment)) })
}

#[tokio::test(start_paused = true)]
async fn a_restore_does_not_overwrite_the_volume_of_another_deployment() {
    let rig = Rig::new();
    label(&rig, NAMES[0], "blog");
    let error = wait_for_result(rig.start(restore_for("shop"), [Ok(vec![7_u8].into())])).await.unwrap_err();
    let text = "volume jaco_shop_data on that node belongs to deployment blog, so it was left unchanged; rename the \
                volume in shop";
    assert_eq!((error.code, error.message.as_str()), (ErrorCode::Conflict, text));
    assert_eq!(rig.disk(OLD).lock().stops, 0);
    rig.assert_intact_on(OLD).await;

    wait_for_result(rig.start(restore_for("blog"), [Ok(vec![7_u8].into())])).await.unwrap();
    assert_eq!(rig.disk(OLD).lock().volumes[NAMES[0]][0], 7);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_deployment_is_not_told_to_rename_its_volume() {
    let rig = Rig::new();
    label(&rig, NAMES[0], "shop");
    let error = wait_for_result(rig.start(restore_for("gone"), [Ok(vec![7_u8].into())])).await.unwrap_err();
    let text = "volume jaco_shop_data on that node belongs to deployment shop, so it was left unchanged; apply gone \
                with a different volume name, then restore that volume";
    assert_eq!((error.code, error.message.as_str()), (ErrorCode::Conflict, text));
}

#[tokio::test(start_paused = true)]
async fn a_move_does_not_take_along_the_volume_of_another_deployment() {
    for (of_second, node) in [("blog", OLD), ("shop", NEW)] {
        let rig = Rig::new();
        label(&rig, NAMES[0], "shop");
        label(&rig, NAMES[1], of_second);
        let rejection = wait_for_result(rig.start(a_move(), [])).await.err().map(|error| error.code);
        assert_eq!(rejection, (node == OLD).then_some(ErrorCode::Conflict));
        assert_eq!(rig.disk(NEW).lock().volumes.is_empty(), node == OLD);
        rig.assert_intact_on(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn ended_preview_drops_its_record_of_another_deployments_volume_but_keeps_the_data() {
    let rig = Rig::new();
    let name = deployment_name("shop--pr-1");
    let mut transaction = Transaction::new("test");
    transaction.put(Preview {
        name: name.clone(),
        original: deployment_name("shop"),
        slot: 0,
        expires_at_ms: 9,
        began_empty_on: [OLD].into(),
        has_ended: true,
        cleared_by: [].into(),
    });
    transaction.put(VolumeCopy::new("db-0".into(), OLD, name.clone(), "db-0".into()));
    rig.store.commit(transaction).unwrap();
    rig.disk(OLD).lock().volumes.insert("db-0".into(), Vec::new());
    label(&rig, "db-0", "blog");

    rig.old.clear_ended_previews().await.unwrap();

    assert!(rig.disk(OLD).lock().volumes.contains_key("db-0"));
    let view = rig.store.view();
    assert!(view.copy_on("db-0", OLD).is_none());
    assert_eq!(view.preview(&name).unwrap().cleared_by, [OLD].into());
}
