//! Tests that global services and services with `reschedule: always` wait for their data after a cluster restore.

use intent::CopyChoice;

use super::copies::{VOLUME, assert_waits, choice, choose, deploy, placed, shop};
use super::*;

fn global() -> ServiceSpec {
    with_volume(with_placement(service(1), Placement::Global))
}

fn roaming() -> ServiceSpec {
    ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) }
}

/// Runs the spec on nodes a and b, each of which writes to a volume, and then restores the cluster on nodes x and y.
fn restored(spec: DeploymentSpec, volume_on: fn(&str) -> String) -> World {
    let world = World::current(&["a", "b"]);
    deploy(&world, spec);
    for replica in world.replicas("shop") {
        let volume = volume_on(replica.hostname.as_str());
        let known = world.view().copy_on(&volume, replica.node).cloned();
        let new = || VolumeCopy::new(volume.clone(), replica.node, deployment("shop"), "data".to_owned());
        world.put(VolumeCopy { is_written: true, state: CopyState::AwaitsRestore, ..known.unwrap_or_else(new) });
    }
    ["a", "b"].into_iter().for_each(|name| world.remove_node(name));
    ["x", "y"].into_iter().for_each(|name| world.add_node(name));
    world
}

fn restore(world: &World, from: &str, to: &str) {
    take(world, from, to);
    world.settle();
}

fn take(world: &World, from: &str, to: &str) {
    let view = world.view();
    let lost = view.on_node::<VolumeCopy>(node_id(from)).next().unwrap();
    assert!(intent::is_awaited_by(&view, view.active_spec(&deployment("shop")).unwrap(), &service_name("db"), lost));
    world.commit(intent::adopt_restored_copies(&view, &[(lost, node_id(to))], "local").unwrap()).unwrap();
}

#[test]
fn a_replica_with_reschedule_always_waits_for_its_data_after_a_restore() {
    let world = restored(shop([("db", roaming())]), |_| VOLUME.to_owned());
    assert_waits(&world, "shop/data was on a");
    assert_eq!(placed(&world), ["db a"]);
    restore(&world, "a", "y");
    assert_eq!(placed(&world), ["db y"]);
    world.remove_node("y");
    world.settle();
    assert_eq!(placed(&world), ["db x"], "the loss of one node is what it was");
}

#[test]
fn a_global_service_starts_on_restored_nodes_and_everywhere_once_no_copy_is_left() {
    let world = restored(shop([("db", global())]), |_| VOLUME.to_owned());
    world.add_node("z");
    assert_waits(&world, "which has left the cluster");
    assert_eq!(placed(&world), [""; 0]);
    restore(&world, "a", "y");
    assert_waits(&world, "shop/data was on b");
    assert_eq!(placed(&world), ["db y"]);
    choose(&world, &CopyChoice { instead_of: Some(intent::AbandonedCopy::Named("b".into())), ..choice(None) }).unwrap();
    assert_eq!(placed(&world), ["db x", "db y", "db z"]);
}

#[test]
fn a_volume_named_after_its_host_is_renamed_for_the_new_host() {
    let mut spec = shop([("db", global())]);
    spec.volumes.get_mut("data").unwrap().literal_name = Some("data-{{.Node.Hostname}}".into());
    let world = restored(spec, |host| format!("data-{host}"));
    restore(&world, "b", "x");
    assert_eq!(placed(&world), ["db x"]);
    assert!(world.view().copy_on("data-x", node_id("x")).is_some());
}

#[test]
fn a_job_does_not_run_on_an_empty_volume_meanwhile() {
    for db in [roaming(), global()] {
        let job = ServiceSpec { job: Some(JobSpec::default()), replicas: 0, ..roaming() };
        let world = restored(shop([("db", db), ("report", job)]), |_| VOLUME.to_owned());
        let run = intent::run_job(&world.view(), &deployment("shop"), &service_name("report"), &Requester::local(), 1);
        world.commit(run.unwrap()).unwrap();
        world.plan_all();
        assert!(placed(&world).iter().all(|replica| !replica.starts_with("report")));
        take(&world, "a", "y");
        world.plan_all();
        assert_eq!(placed(&world), ["db y", "report y"]);
    }
}

#[test]
fn a_global_service_runs_on_a_new_node_with_the_name_of_one_that_is_gone() {
    let world = World::current(&["a"]);
    deploy(&world, spec("shop", [("agent", with_placement(service(1), Placement::Global))]));
    world.remove_node("a");
    let mut transaction = Transaction::new("test");
    ready_node(99, "a").put_into(&mut transaction);
    world.commit(transaction).unwrap();
    world.settle();
    assert_eq!(Vec::from_iter(world.replicas("shop").iter().map(|replica| replica.node)), [NodeId(99)]);
}
