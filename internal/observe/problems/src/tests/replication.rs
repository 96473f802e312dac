//! Tests the states and problems of a replicated volume whose primary is `c`, and whose standby is `b`.

use jaco_proto::v1::replicated_copy_status::Wait;
use jaco_proto::v1::{ReplicatedCopyStatus, Vitals};
use jaco_state::Store;
use jaco_types::{
    AttachmentId, CopyContent, NodeState, Pair, PairMember, PairState, ReplicatedVolume, ReplicationPhase, VolumeCopy,
};

use super::scene::Scene;

const SIZE: u64 = 1 << 30;

fn scene(state: PairState) -> Scene {
    let mut scene = Scene::new();
    let [primary, standby] =
        ["c", "b"].map(|host| PairMember { node: scene.node(host).id, content: CopyContent::Intact });
    let copy = VolumeCopy::new("jaco_shop_data".into(), primary.node, "shop".parse().unwrap(), "data".into());
    scene.write(|transaction| {
        _ = transaction.put(ReplicatedVolume::new(0, &copy, SIZE, Pair { primary, standby, state }))
    });
    report(&mut scene, "b", |_| ());
    report(&mut scene, "c", |status| (status.wait, status.free_bytes) = (Wait::Serving.into(), Some(SIZE / 2)));
    scene
}

fn report(scene: &mut Scene, host: &str, change: impl FnOnce(&mut ReplicatedCopyStatus)) {
    let vitals: &mut Vitals = scene.facts.vitals.entry(scene.node(host).id).or_default();
    change(vitals.replicated_copies.entry(0).or_insert(ReplicatedCopyStatus { is_usable: true, ..Default::default() }));
}

/// Returns the volume's state, and the text of its problems.
fn describe(scene: &Scene) -> (String, String) {
    let state = crate::replicated_volumes(&scene.cluster.store.view(), &scene.facts.vitals).remove(0).state;
    (state, format!("{:?}", Vec::from_iter(scene.all().iter().filter(|problem| problem.id().contains("shop/data")))))
}

#[track_caller]
fn assert_state(scene: &Scene, state: &str, text: &str) {
    let described = describe(scene);
    assert!(described.0 == state && described.1.contains(text), "{described:?}");
}

#[test]
fn one_copy_is_a_problem_even_before_the_record_shows_it() {
    let scene = scene(PairState::InSync(AttachmentId(1)));
    assert_state(&scene, "in_sync", "[]");
    scene.set_state("b", NodeState::Unreachable);
    assert_state(&scene, "degraded", "has one copy, because b is not responding");
}

#[test]
fn an_unavailable_volume_names_the_reason_and_the_choices() {
    let mut scene = scene(PairState::Alone);
    report(&mut scene, "c", |status| status.wait = Wait::Standby.into());
    assert_state(&scene, "unavailable", "the copy on b may be newer");
    assert_state(&scene, "unavailable", "jaco volume use shop/data --node c");

    scene.set_state("c", NodeState::Down);
    assert_state(
        &scene,
        "unavailable",
        "bring back c to lose nothing; otherwise, `jaco volume use shop/data --node b`",
    );
    report(&mut scene, "b", |status| status.is_usable = false);
    assert_state(&scene, "unavailable", "restores a backup");
}

#[test]
fn low_space_and_a_repaired_difference_are_reported() {
    let mut scene = scene(PairState::InSync(AttachmentId(1)));
    let now_ms = scene.facts.now_ms;
    report(&mut scene, "c", |status| (status.mismatched_bytes, status.verified_at_ms) = (4096, now_ms));
    assert_state(&scene, "in_sync", "had copies that differed");
    report(&mut scene, "c", |status| (status.mismatched_bytes, status.free_bytes) = (0, Some(SIZE / 20)));
    assert_state(&scene, "in_sync", "nearly full");
}

#[test]
fn a_volume_is_unavailable_if_its_node_fails_while_replication_is_being_turned_on() {
    let scene = scene(PairState::Syncing(AttachmentId(1)));
    let record = scene.cluster.store.view().get::<ReplicatedVolume>("0").unwrap().clone();
    scene.write(|transaction| _ = transaction.put(ReplicatedVolume { phase: ReplicationPhase::Enabling, ..record }));
    assert_state(&scene, "syncing", "has one copy until it is copied to b");
    scene.set_state("c", NodeState::Down);
    assert_state(&scene, "enabling", "is unavailable: c stopped responding before the data was copied");
}
