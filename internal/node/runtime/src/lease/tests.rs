use jaco_state::{MemoryStore, Store, Transaction};

use super::*;
use crate::testing::{NODE, TokioClock};

const SECOND: Duration = Duration::from_secs(1);
const NOW: Now = Now { wall_ms: 1_800_000_000_000, mono_ms: 50_000 };

fn view_with(slots: &[(&str, NodeId, bool)]) -> View {
    let store = MemoryStore::new(TokioClock::start());
    let mut transaction = Transaction::new("test");
    for (replica, owner, released) in slots {
        let replica = ReplicaId::new(*replica).unwrap();
        transaction.put(ExclusiveSlot { replica, owner: *owner, epoch: 4, stop_within: None, released: *released });
    }
    store.commit(transaction).unwrap();
    store.view()
}

fn permits(lease: Option<Lease>) -> ExclusivePermits {
    let view = view_with(&[("a-b-0", NODE, false), ("a-b-1", NodeId(99), false), ("a-b-2", NODE, true)]);
    ExclusivePermits::new(&view, NODE, lease, NOW, 1_000 * SECOND, true)
}

#[tokio::test]
async fn a_lease_is_translated_from_the_boot_time_clock_to_the_monotonic_clock() {
    let lease = |until| Some(Lease { expires_at: until, stop_within: 10 * SECOND });
    let held = permits(lease(1_004 * SECOND));
    assert_eq!((held.lease_until, held.stop_within), (Some(54_000), 10 * SECOND));
    assert!(held.has_lease(NOW));
    let expired = permits(lease(997 * SECOND));
    assert_eq!((expired.lease_until, expired.stop_within), (Some(47_000), 10 * SECOND));
    assert!(!expired.has_lease(NOW));
    for (wanted, left) in [(Some(30), 6), (None, 6), (Some(8), 4), (Some(5), 1), (Some(4), 0), (Some(0), 0)] {
        assert_eq!(expired.grace(wanted.map(|wanted| wanted * SECOND), NOW), left * SECOND, "{wanted:?}");
    }
    assert_eq!(held.grace(Some(2 * SECOND), NOW), 2 * SECOND, "all of it while the lease holds");
    let long_ago = permits(lease(900 * SECOND));
    assert!(!long_ago.has_lease(NOW) && long_ago.grace(Some(30 * SECOND), NOW).is_zero());
    assert!(!permits(None).has_lease(NOW));
}

#[tokio::test]
async fn only_slots_of_this_node_count() {
    let held = permits(Some(Lease { expires_at: 1_004 * SECOND, stop_within: SECOND }));
    let may = |id: &str| held.may_start(&ReplicaId::new(id).unwrap(), NOW);
    assert!(may("a-b-0"));
    assert!(!may("a-b-1") && !may("a-b-2") && !may("a-b-3"));
    let short = permits(Some(Lease { expires_at: 1_001 * SECOND, stop_within: SECOND }));
    assert!(short.has_lease(NOW) && !short.may_start(&ReplicaId::new("a-b-0").unwrap(), NOW));
}

#[test]
fn a_lease_is_never_replaced_by_a_shorter_one() {
    let handle = LeaseHandle::default();
    let lease = |until| Lease { expires_at: until * SECOND, stop_within: SECOND };
    handle.renew(lease(10));
    handle.renew(lease(7));
    assert_eq!(handle.get(), Some(lease(10)));
    handle.renew(lease(11));
    assert_eq!(handle.get(), Some(lease(11)));
}

#[test]
fn slot_format_is_stable_and_stop_within_is_optional() {
    let replica = ReplicaId::new("a-b-0").unwrap();
    let slot = ExclusiveSlot { replica, owner: NODE, epoch: 4, stop_within: Some(3 * SECOND), released: false };
    let text = r#"{"replica":"a-b-0","owner":"0000000000000007","epoch":4,"stop_within":3000000000}"#;
    assert_eq!(serde_json::to_string(&slot).unwrap(), text);
    assert_eq!(serde_json::from_str::<ExclusiveSlot>(text).unwrap(), slot);
    let earlier =
        serde_json::from_str::<ExclusiveSlot>(r#"{"replica":"a-b-0","owner":"0000000000000007","epoch":4}"#).unwrap();
    assert_eq!(earlier, ExclusiveSlot { stop_within: None, ..slot });
}
