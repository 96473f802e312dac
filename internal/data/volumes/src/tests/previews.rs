//! Tests which volumes are deleted with a preview.

use jaco_state::Transaction;
use jaco_testkit::{deployed, deployment_name, deployment_spec, ready_node, replica_desired, service};
use jaco_types::{Preview, ReplicaDesired, VolumeCopy, VolumeSpec, Writer};

use super::*;

fn unchecked(name: &str, slot: u32) -> Preview {
    let (name, original) = (deployment_name(name), deployment_name("shop"));
    Preview {
        name,
        original,
        slot,
        expires_at_ms: 9,
        began_empty_on: [].into(),
        has_ended: false,
        cleared_by: [].into(),
    }
}

#[tokio::test(start_paused = true)]
async fn preview_deletes_only_the_volumes_that_it_created() {
    let (rig, name) = (Rig::new(), deployment_name("shop--pr-1"));
    let write = |fill: &dyn Fn(&mut Transaction)| {
        let mut transaction = Transaction::new("test");
        fill(&mut transaction);
        rig.store.commit(transaction).unwrap();
    };
    let preview = Preview { began_empty_on: [OLD].into(), ..unchecked("shop--pr-1", 0) };
    let copy = |volume: &str| VolumeCopy::new(volume.into(), OLD, name.clone(), volume.into());
    let of_blog = Writer { deployment: deployment_name("blog"), service: jaco_testkit::service_name("db"), number: 0 };
    let mut blog = deployment_spec("blog", []);
    let external = VolumeSpec { literal_name: Some("mounted".into()), external: true, ..Default::default() };
    blog.volumes.insert("data".parse().unwrap(), external);
    let own = deployed(deployment_spec(name.as_str(), [("web", service("web:1", 1))]));
    let replica = replica_desired(&own.revision, "web", 0, &ready_node(OLD.0, "old").node);
    write(&|transaction| {
        deployed(blog.clone()).put_into(transaction);
        transaction.put(preview.clone()).put(copy("own")).put(copy("mounted"));
        transaction.put(VolumeCopy { kind: jaco_types::CopyKind::External, ..copy("external") });
        transaction.put(VolumeCopy { writers: [of_blog.clone()].into(), ..copy("taken") });
    });
    let all = ["external", "mounted", "own", "replaced", "taken", "unrecorded"];
    for volume in all {
        let (mut disk, replaced_at_ms) = (rig.disk(OLD).lock(), u64::from(volume == "replaced"));
        disk.volumes.insert(volume.into(), Vec::new());
        disk.listed.push(v1::Volume {
            engine_name: volume.into(),
            deployment: name.to_string(),
            replaced_at_ms,
            ..Default::default()
        });
    }
    let left = async || {
        rig.old.clear_ended_previews().await.unwrap();
        Vec::from_iter(all.into_iter().filter(|volume| rig.disk(OLD).lock().volumes.contains_key(*volume)))
    };

    assert_eq!(left().await, all);
    write(&|transaction| _ = transaction.put(Preview { has_ended: true, ..preview.clone() }).put(replica.clone()));
    assert_eq!(left().await, all, "a container may still run");
    write(&|transaction| _ = transaction.delete::<ReplicaDesired>(replica.id.as_str()));
    assert_eq!(left().await, ["external", "mounted", "replaced", "taken"]);
    let view = rig.store.view();
    assert!(view.copy_on("own", OLD).is_none() && view.preview(&name).unwrap().cleared_by == [OLD].into());
    rig.assert_intact_on(OLD).await;
}

#[tokio::test(start_paused = true)]
async fn unqueried_node_deletes_nothing_unless_it_found_no_preexisting_data() {
    let rig = Rig::new();
    let write = |fill: &dyn Fn(&mut Transaction)| {
        let mut transaction = Transaction::new("test");
        fill(&mut transaction);
        rig.store.commit(transaction).unwrap();
    };
    let create = |volume: &str, deployment: &str| {
        let mut disk = rig.disk(OLD).lock();
        disk.volumes.insert(volume.into(), Vec::new());
        disk.listed.push(v1::Volume {
            engine_name: volume.into(),
            deployment: deployment.into(),
            ..Default::default()
        });
    };
    create("reported", "shop--old");
    create("unreported", "shop--old");
    write(&|transaction| _ = transaction.put(unchecked("shop--old", 0)).put(unchecked("shop--new", 1)));
    rig.old.check_preexisting_preview_data().await.unwrap();

    create("own", "shop--new");
    write(&|transaction| {
        transaction.put(VolumeCopy::new("reported".into(), OLD, deployment_name("shop--old"), "data".into()));
        for preview in rig.store.view().list::<Preview>() {
            transaction.put(Preview { has_ended: true, ..preview.clone() });
        }
    });
    rig.old.clear_ended_previews().await.unwrap();
    let is_left = |volume| rig.disk(OLD).lock().volumes.contains_key(volume);
    assert_eq!(["reported", "unreported", "own"].map(is_left), [true, true, false]);
    assert!(rig.store.view().list::<Preview>().all(|preview| preview.cleared_by == [OLD].into()));
}
