//! Tests that an exclusive replica runs only with a lease, a slot and a guard.

use super::*;

/// Returns an exclusive replica whose slot this node owns, with a lease of this many milliseconds and a 10 s stop
/// deadline.
fn exclusive(lease_ms: u64) -> Sim {
    let mut sim = Sim::new();
    sim.wanted.as_mut().unwrap().1.exclusive = true;
    sim.wanted.as_mut().unwrap().0.order = ReplaceOrder::StopFirst;
    renew_lease(&mut sim, lease_ms);
    sim.epoch = Some(3);
    sim.guarded = true;
    sim
}

fn renew_lease(sim: &mut Sim, lease_ms: u64) {
    let until = Duration::from_millis(sim.now.mono_ms + lease_ms);
    sim.lease = Some(Lease { expires_at: until, stop_within: Duration::from_secs(10) });
}

/// Advances the clock to this many milliseconds after the lease expires.
fn expire_lease(sim: &mut Sim, ms: u64) {
    let end = u64::try_from(sim.lease.unwrap().expires_at.as_millis()).unwrap();
    sim.advance(end + ms - sim.now.mono_ms);
}

#[test]
fn an_exclusive_replica_starts_only_with_lease_slot_and_guard() {
    let without: [fn(&mut Sim); 4] =
        [|sim| sim.lease = None, |sim| renew_lease(sim, 500), |sim| sim.epoch = None, |sim| sim.guarded = false];
    for (number, take) in without.into_iter().enumerate() {
        let mut sim = exclusive(3_600_000);
        take(&mut sim);
        sim.settle();
        assert!(sim.containers.is_empty(), "{number}: {:?}", sim.log);
    }
    let mut sim = exclusive(3_600_000);
    sim.settle();
    assert_eq!(sim.running().len(), 1);
    assert_eq!(sim.running()[0].labels[label::EPOCH], "3");
}

#[test]
fn lease_expiry_stops_the_container_without_a_leader_and_renewal_restarts_it() {
    let mut sim = exclusive(3_600_000);
    sim.settle();
    let container = sim.running()[0].id.clone();
    sim.containers.get_mut(&container).unwrap().stop_grace = Some(Duration::from_secs(30));
    sim.caught_up = false;
    expire_lease(&mut sim, 1_500);
    sim.log.clear();
    sim.settle();
    assert_eq!(sim.log, [format!("Fence {{ container: {container:?}, grace: 7s }}")], "its grace cut to what is left");
    assert!(sim.running().is_empty());
    assert_eq!(sim.memory().failures, 0, "that is no failure of the replica");
    renew_lease(&mut sim, 3_600_000);
    sim.settle();
    assert_eq!(sim.running().len(), 1);
    assert_eq!(sim.running()[0].id, container, "nobody else had the slot: it is the same container");
}

#[test]
fn a_container_running_past_its_stop_deadline_is_killed_without_grace() {
    let mut sim = exclusive(3_600_000);
    sim.settle();
    expire_lease(&mut sim, 10_000);
    sim.log.clear();
    sim.settle();
    assert!(sim.log[0].ends_with("grace: 0ns }"), "{:?}", sim.log);
}

#[test]
fn a_reassigned_slot_or_a_new_epoch_stops_the_old_container() {
    let mut sim = exclusive(3_600_000);
    sim.settle();
    let old = sim.running()[0].id.clone();
    sim.epoch = None;
    sim.settle();
    assert!(sim.running().is_empty());
    sim.epoch = Some(9);
    sim.settle();
    assert_eq!(sim.running().len(), 1);
    assert_ne!(sim.running()[0].id, old);
    assert_eq!(sim.running()[0].labels[label::EPOCH], "9");
}

#[test]
fn the_container_of_an_exclusive_replica_is_fenced_although_its_desired_record_is_not_known_yet() {
    let mut sim = exclusive(3_600_000);
    sim.settle();
    sim.wanted = None;
    sim.caught_up = false;
    sim.lease = None;
    sim.settle();
    assert!(sim.running().is_empty());
}
