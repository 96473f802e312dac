//! Tests that a replica converges to its desired state after any sequence of events.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Happening {
    Spec(u8, bool),
    Delete,
    Want,
    Exit(i64),
    Unhealthy,
    RemovedByHand,
    DaemonRestart,
    PullsFail(bool),
    Time(u16),
    Passes(u8),
}

fn happening() -> impl Strategy<Value = Happening> {
    prop_oneof![
        (0..3_u8, any::<bool>()).prop_map(|(image, first)| Happening::Spec(image, first)),
        Just(Happening::Delete),
        Just(Happening::Want),
        (0..3_i64).prop_map(Happening::Exit),
        Just(Happening::Unhealthy),
        Just(Happening::RemovedByHand),
        Just(Happening::DaemonRestart),
        any::<bool>().prop_map(Happening::PullsFail),
        (0..20_000_u16).prop_map(Happening::Time),
        (0..6_u8).prop_map(Happening::Passes),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    /// After any events, the replica ends up with exactly the desired container, and it never has two containers
    /// without the `.old` suffix.
    #[test]
    fn a_replica_converges(happenings in proptest::collection::vec(happening(), 1..25)) {
        let mut sim = Sim::new();
        let original = sim.wanted.clone();
        for happening in happenings {
            match happening {
                Happening::Spec(image, start_first) if sim.wanted.is_some() => {
                    let order = if start_first { ReplaceOrder::StartFirst } else { ReplaceOrder::StopFirst };
                    sim.change_spec(&format!("image:{image}"), order);
                }
                Happening::Want if sim.wanted.is_none() => sim.wanted.clone_from(&original),
                Happening::Delete => sim.wanted = None,
                Happening::Exit(code) => sim.exit(code),
                Happening::Unhealthy => {
                    for container in sim.containers.values_mut().filter(|container| container.is_up()) {
                        container.health = Some(Health::Unhealthy);
                    }
                }
                Happening::RemovedByHand => sim.containers.clear(),
                Happening::DaemonRestart => {
                    sim.memory.clear();
                    sim.watched = false;
                }
                Happening::PullsFail(fail) => sim.pulls_fail = fail,
                Happening::Time(ms) => sim.advance(u64::from(ms)),
                Happening::Passes(passes) => (0..passes).for_each(|_| { sim.pass(); }),
                Happening::Spec(..) | Happening::Want => {}
            }
            sim.check();
        }
        sim.pulls_fail = false;
        if let Some((desired, _)) = &mut sim.wanted {
            desired.attempt += 100;
        }
        sim.settle();
        sim.assert_done();
    }
}
