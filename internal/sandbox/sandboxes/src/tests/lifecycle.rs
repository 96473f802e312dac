//! Tests the lifecycle of sandbox records and containers, from the pool to termination.

use std::time::Duration;

use jaco_proto::v1;
use jaco_state::{Clock, Leadership, ProposeError, Store};
use jaco_testkit::{eventually, ready_node};
use jaco_types::{Deployment, Egress, ErrorCode, NodeId, Requester, SandboxTemplate, Stored};

use super::rig::{Rig, owner};
use crate::failing_templates;

const HOUR: Duration = Duration::from_secs(3600);

fn with_pool(pool: u32) -> SandboxTemplate {
    SandboxTemplate { pool, ..SandboxTemplate::default() }
}

#[tokio::test]
async fn twenty_concurrent_creations_start_only_three_containers() {
    let rig = Rig::new(with_pool(0));
    let results = futures_util::future::join_all((0..20).map(|_| rig.create("ann"))).await;
    let errors = Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()));
    assert!(errors.iter().all(|error| error.details["unit"] == "sandboxes"), "{errors:?}");
    assert_eq!((errors.len(), *rig.machine.starts.lock().unwrap()), (17, 3));
    let users = std::collections::BTreeSet::from_iter(rig.machine.containers().values().map(|one| one.spec.user));
    assert_eq!((users.len(), rig.store.view().audit().count()), (3, 3));

    rig.create("ben").await.unwrap();
    rig.sandboxes.stop(results.iter().flatten().next().unwrap(), &owner("ann")).await.unwrap();
    rig.create("ann").await.unwrap();
    assert_eq!(rig.create("ann").await.unwrap_err().code, ErrorCode::RequestTooLarge);
}

#[tokio::test]
async fn the_audit_log_says_who_created_stopped_and_removed_a_sandbox() {
    let rig = Rig::new(with_pool(0));
    let id = rig.create("ann").await.unwrap();
    for _ in 0..2 {
        rig.sandboxes.stop(&id, &owner("ann")).await.unwrap();
    }
    rig.sandboxes.remove(&id, &Requester::local()).await.unwrap();
    let view = rig.store.view();
    let events = Vec::from_iter(view.audit().map(|record| format!("{} by {}", record.event, record.identity)));
    assert_eq!(events, ["sandbox_create by ann", "sandbox_stop by ann", "sandbox_remove by local"]);
    assert!(view.audit().all(|record| record.payload["sandbox"] == id && record.payload["owner"] == "ann"));
}

#[tokio::test]
async fn a_used_container_never_returns_to_the_pool_even_after_a_restart() {
    let mut rig = Rig::new(with_pool(1));
    let warm = rig.wait_for_containers(1).await.remove(0);
    assert_eq!(rig.create("ann").await.unwrap(), warm);
    let second = rig.wait_for_containers(2).await.into_iter().find(|id| *id != warm).unwrap();

    // The container receives an owner's environment variables, but never gets a record.
    rig.store.fail_next(ProposeError::NoLeader);
    assert_eq!(rig.create("ben").await.unwrap_err().code, ErrorCode::NoLeader);
    let before_restart = rig.wait_for_containers(3).await;
    assert!(before_restart.contains(&second));
    rig.restart();
    rig.wait_for_containers(4).await;
    assert!(!before_restart.contains(&rig.create("ben").await.unwrap()));

    rig.store.clock.advance(Duration::from_secs(61));
    rig.wait_until_removed(&second).await;
    rig.agent(&warm).await.unwrap();
    rig.sandboxes.remove(&warm, &owner("ann")).await.unwrap();
    rig.wait_until_removed(&warm).await;
}

#[tokio::test]
async fn a_leftover_without_a_record_is_removed_once_the_view_is_confirmed() {
    let mut rig = Rig::new(with_pool(0));
    let id = rig.create("ann").await.unwrap();
    let key = rig.sandboxes.find(&id, &owner("ann")).await.unwrap().key();
    // No control loop of the first daemon runs between these two lines.
    rig.store.write(|transaction| _ = transaction.delete::<jaco_types::Sandbox>(&key)).unwrap();
    rig.restart();
    let began = rig.store.clock.monotonic();
    eventually("it is removed", async || {
        rig.store.clock.advance(Duration::from_millis(50));
        !rig.machine.containers().contains_key(&id)
    })
    .await;
    assert!(rig.store.clock.monotonic() - began < Duration::from_secs(30));
}

#[tokio::test]
async fn a_container_that_reuses_an_address_gets_no_requests_for_its_predecessor() {
    let mut rig = Rig::new(with_pool(0));
    let (first, second) = (rig.create("ann").await.unwrap(), rig.create("ben").await.unwrap());
    let address = rig.machine.containers()[&second].info.address;
    rig.machine.containers().get_mut(&first).unwrap().info.address = address;
    rig.restart();
    eventually("the containers are listed", async || rig.agent(&second).await.is_ok()).await;
    assert!(rig.agent(&first).await.unwrap_err().message.contains("is not responding"));
}

#[tokio::test]
async fn creations_count_toward_the_owner_limit_after_the_caller_disconnects() {
    let rig = Rig::new(with_pool(0));
    for _ in 0..20 {
        assert!(futures_util::FutureExt::now_or_never(rig.create("ann")).is_none());
    }
    assert_eq!(rig.create("ann").await.unwrap_err().code, ErrorCode::RequestTooLarge);
    assert_eq!(*rig.machine.starts.lock().unwrap(), 3);
}

#[tokio::test]
async fn a_sandbox_expires_without_a_leader_and_the_leader_deletes_its_record() {
    let rig = Rig::new(with_pool(0));
    let (short, long) = (rig.create("ann").await.unwrap(), rig.create("ann").await.unwrap());
    let extend = async |ttl: Duration, never_shortens| {
        let request = v1::ExtendSandboxRequest { id: long.clone(), ttl_ms: ttl.as_millis() as u64, never_shortens };
        rig.sandboxes.extend(&request, &owner("ann")).await.map(|one| one.expires_at_ms - one.created_at_ms)
    };
    assert_eq!(extend(2 * HOUR, false).await, Ok(7_200_000));
    assert_eq!(extend(HOUR, true).await, Ok(7_200_000));
    assert_eq!(extend(25 * HOUR, false).await.unwrap_err().code, ErrorCode::ValidationFailed);

    rig.store.set_leadership(Leadership::Follower { leader: None });
    rig.store.clock.advance(HOUR);
    rig.wait_until_removed(&short).await;
    assert!(rig.has_record(&short) && rig.machine.containers().contains_key(&long));
    rig.store.set_leadership(Leadership::Leader { term: rig.store.view().term() });
    eventually("the record is deleted", async || !rig.has_record(&short)).await;

    rig.store.write(|transaction| _ = transaction.delete::<Deployment>("boxes")).unwrap();
    rig.wait_until_removed(&long).await;
}

#[tokio::test]
async fn an_exited_container_is_reported_and_not_restarted() {
    let rig = Rig::new(with_pool(0));
    let id = rig.create("ann").await.unwrap();
    rig.machine.crash(&id);
    eventually("it has stopped", async || {
        rig.agent(&id).await.is_err_and(|error| error.message.contains("its container exited"))
    })
    .await;
    rig.wait_for_containers(0).await;
    assert_eq!(*rig.machine.starts.lock().unwrap(), 1);
    let events = || {
        Vec::from_iter(rig.store.view().audit().filter(|own| own.payload["sandbox"] == id).map(|own| own.event.clone()))
    };
    assert_eq!(events(), ["sandbox_create", "sandbox_stop"]);
    // Its record is replaced once the owner has no other slot.
    while rig.create("ann").await.is_ok() {}
    assert_eq!(events(), ["sandbox_create", "sandbox_stop", "sandbox_remove"]);
}

#[tokio::test]
async fn the_pool_tracks_its_template_and_is_not_used_for_another_egress() {
    let rig = Rig::new(with_pool(2));
    let first = rig.wait_for_containers(2).await;
    let offline = v1::CreateSandboxRequest { is_offline: true, ..Default::default() };
    let id = rig.sandboxes.create(offline, &owner("ann")).await.unwrap().id;
    assert_eq!(rig.machine.containers()[&id].spec.template.settings.egress, Egress::default());

    rig.apply(with_pool(1));
    assert!(rig.wait_for_containers(2).await.iter().all(|held| first.contains(held) || *held == id));
    rig.apply(SandboxTemplate { processes: 99, ..with_pool(1) });
    for old in &first {
        rig.wait_until_removed(old).await;
    }
    assert!(rig.wait_for_containers(2).await.contains(&id));
}

#[tokio::test]
async fn a_template_that_no_node_can_start_reports_each_reason_and_is_a_problem() {
    let rig = Rig::new(with_pool(0));
    *rig.machine.prepare_error.lock().unwrap() = Some("Docker on this node has no runtime runsc");
    rig.apply(SandboxTemplate { runtime: Some("runsc".into()), ..with_pool(1) });
    eventually("it has failed", async || !rig.sandboxes.failures().is_empty()).await;
    let node_health =
        [(NodeId(1), v1::Vitals { failing_templates: rig.sandboxes.failures(), ..Default::default() })].into();
    assert_eq!(failing_templates(&rig.store.view(), &node_health)[0].1, "a: Docker on this node has no runtime runsc");

    rig.store.write(|transaction| ready_node(2, "b").put_into(transaction)).unwrap();
    assert_eq!(failing_templates(&rig.store.view(), &node_health), []);
    let message = rig.create("ann").await.unwrap_err().message;
    assert!(
        message.ends_with("a: Docker on this node has no runtime runsc; b: the node is not responding"),
        "{message}"
    );
    assert_eq!(*rig.machine.starts.lock().unwrap(), 0);
}

#[tokio::test]
async fn a_retry_with_the_same_idempotency_key_gets_the_same_sandbox() {
    let rig = Rig::new(SandboxTemplate { max_per_owner: 2, ..with_pool(0) });
    let create = async |by: &str, key: &str| {
        let request = v1::CreateSandboxRequest { idempotency_key: key.into(), ..Default::default() };
        rig.sandboxes.create(request, &owner(by)).await.unwrap()
    };
    let copies = futures_util::future::join_all((0..5).map(|_| create("ann", "one"))).await;
    assert!(copies.iter().all(|copy| *copy == copies[0]), "{copies:?}");
    let online = create("ben", "one").await.id;
    let offline = v1::CreateSandboxRequest { idempotency_key: "one".into(), is_offline: true, ..Default::default() };
    assert!(![&copies[0].id, &rig.sandboxes.create(offline, &owner("ben")).await.unwrap().id].contains(&&online));
    assert_ne!(create("ann", "two").await.id, copies[0].id);
    assert_eq!(create("ann", "one").await, copies[0], "the owner is at the limit");

    rig.sandboxes.stop(&copies[0].id, &owner("ann")).await.unwrap();
    assert_ne!(create("ann", "one").await.id, copies[0].id);
}

#[tokio::test]
async fn a_sandbox_on_a_dead_node_reports_the_node_and_cannot_be_extended() {
    let rig = Rig::new(with_pool(0));
    let id = "d".repeat(20);
    let mut dead = ready_node(2, "b");
    dead.status.state = jaco_types::NodeState::Down;
    let record =
        jaco_types::Sandbox { node: NodeId(2), expires_at_ms: u64::MAX, ..jaco_testkit::sandbox(&id, "boxes") };
    let written = rig.store.write(|transaction| {
        dead.put_into(transaction);
        transaction.put(record);
    });
    written.unwrap();
    let request = v1::ExtendSandboxRequest { id: id.clone(), ttl_ms: 1000, never_shortens: true };
    for error in [rig.sandboxes.extend(&request, &owner("ann")).await.unwrap_err(), rig.agent(&id).await.unwrap_err()] {
        assert_eq!((error.code, error.details["hostname"].as_str()), (ErrorCode::SandboxUnavailable, "b"));
    }
    rig.sandboxes.remove(&id, &owner("ann")).await.unwrap();
}

#[tokio::test]
async fn a_restarted_node_keeps_a_container_without_a_record_until_its_view_is_confirmed() {
    let mut rig = Rig::new(with_pool(0));
    let id = rig.create("ann").await.unwrap();
    let key = rig.sandboxes.find(&id, &owner("ann")).await.unwrap().key();
    // The view after the restart predates the record, and there is no quorum.
    rig.store.write(|transaction| _ = transaction.delete::<jaco_types::Sandbox>(&key)).unwrap();
    rig.store.stop();
    rig.restart();
    rig.wait_for_containers(1).await;
    for _ in 0..2 {
        rig.sandboxes.manager.expire_leftovers().await;
        rig.store.clock.advance(HOUR / 4);
        rig.sandboxes.manager.reconcile();
    }
    assert!(rig.sandboxes.manager.tasks.is_empty() && rig.machine.containers().contains_key(&id));
}

#[tokio::test]
async fn two_nodes_record_a_retried_request_once_even_with_different_views() {
    let in_slot = |slot| jaco_types::Sandbox {
        slot,
        template: "base".parse().unwrap(),
        expires_at_ms: u64::MAX,
        ..jaco_testkit::sandbox(&"a".repeat(20), "boxes")
    };
    let rig = Rig::new(with_pool(0));
    let hold_only = |slots: &[u32]| {
        let written = rig.store.write(|transaction| {
            for slot in 0..3 {
                if slots.contains(&slot) {
                    transaction.put(in_slot(slot));
                } else {
                    transaction.delete::<jaco_types::Sandbox>(in_slot(slot).key());
                }
            }
        });
        written.unwrap();
    };
    let plan = |hash| {
        let (view, mut transaction) = (rig.store.view(), jaco_state::Transaction::new("ann"));
        let slot =
            crate::records::choose_slot(&mut transaction, &view, &crate::Template::all(&view)[0], "ann", Some(hash), 0);
        crate::records::put(&mut transaction, &view, in_slot(slot.unwrap()));
        transaction
    };
    for (hash, before, after) in [(0, &[][..], &[0][..]), (0, &[0], &[]), (1, &[], &[0]), (2, &[2], &[0])] {
        for is_earlier_first in [true, false] {
            hold_only(before);
            let earlier = plan(hash);
            hold_only(after);
            let copies = if is_earlier_first { [earlier, plan(hash)] } else { [plan(hash), earlier] };
            let commits = copies.map(|copy| rig.store.commit(copy).is_ok());
            assert!(commits[0] != commits[1], "{hash} {before:?} {after:?}: {commits:?}");
        }
    }
}

#[tokio::test]
async fn a_stopped_sandbox_keeps_its_record_while_its_owner_has_another_slot() {
    let rig = Rig::new(with_pool(0));
    let stopped = rig.create("ann").await.unwrap();
    rig.sandboxes.stop(&stopped, &owner("ann")).await.unwrap();
    for _ in 0..20 {
        rig.sandboxes.remove(&rig.create("ann").await.unwrap(), &owner("ann")).await.unwrap();
    }
    assert!(rig.has_record(&stopped));
}

fn dry_run() -> v1::CreateSandboxRequest {
    v1::CreateSandboxRequest { dry_run: true, ..Default::default() }
}

#[tokio::test]
async fn a_dry_run_shows_that_a_container_starts_and_leaves_nothing() {
    let rig = Rig::new(with_pool(0));
    let check = async || rig.sandboxes.create(dry_run(), &Requester::local()).await;
    assert_eq!(rig.sandboxes.create(dry_run(), &owner("ann")).await.unwrap_err().code, ErrorCode::PermissionDenied);
    assert_eq!((check().await.unwrap(), *rig.machine.starts.lock().unwrap()), (v1::Sandbox::default(), 1));
    rig.wait_for_containers(0).await;

    rig.apply(with_pool(1));
    let warm = rig.wait_for_containers(1).await.remove(0);
    check().await.unwrap();
    assert_eq!((*rig.machine.starts.lock().unwrap(), rig.store.view().count::<jaco_types::Sandbox>()), (2, 0));
    assert_eq!(rig.create("ann").await.unwrap(), warm);

    *rig.machine.prepare_error.lock().unwrap() = Some("no such runtime");
    rig.apply(SandboxTemplate { runtime: Some("runsc".into()), ..with_pool(1) });
    let error = check().await.unwrap_err();
    assert!(error.message.ends_with("a: no such runtime") && !error.details.contains_key("is_pending"), "{error}");
}

#[tokio::test]
async fn a_template_without_a_pool_is_a_problem_from_a_failed_dry_run_until_it_starts() {
    let rig = Rig::new(with_pool(0));
    rig.sandboxes.create(dry_run(), &Requester::local()).await.unwrap();
    *rig.machine.start_error.lock().unwrap() = Some("too many CPUs");
    rig.sandboxes.create(dry_run(), &Requester::local()).await.unwrap_err();
    assert_eq!(rig.sandboxes.failures()["boxes/base"], "too many CPUs");

    *rig.machine.start_error.lock().unwrap() = None;
    rig.store.clock.advance(Duration::from_secs(11));
    eventually("it has started", async || rig.sandboxes.failures().is_empty()).await;
    assert_eq!(*rig.machine.starts.lock().unwrap(), 2);
    rig.wait_for_containers(0).await;
}

#[tokio::test(start_paused = true)]
async fn dry_runs_during_a_long_pull_report_pending_and_do_not_pile_up_starts() {
    let rig = Rig::new(with_pool(0));
    let pulling = rig.machine.pull.write().await;
    for _ in 0..5 {
        let error = rig.sandboxes.create(dry_run(), &Requester::local()).await.unwrap_err();
        assert!(error.details.contains_key("is_pending"), "{error}");
    }
    tokio::time::resume();
    drop(pulling);
    eventually("the first has ended", async || rig.sandboxes.manager.tasks.is_empty()).await;
    assert_eq!(*rig.machine.starts.lock().unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_is_skipped_for_the_next_one() {
    let rig = Rig::new(with_pool(0));
    let _pulling = rig.machine.pull.write().await;
    rig.store.write(|transaction| ready_node(2, "b").put_into(transaction)).unwrap();
    let began = tokio::time::Instant::now();
    let message = rig.create("ann").await.unwrap_err().message;
    assert!(
        message.ends_with("a: the node is slow or is still pulling the image; b: the node is not responding"),
        "{message}"
    );
    assert_eq!(began.elapsed().as_secs(), 10);
}

#[tokio::test]
async fn an_owner_sees_only_its_own_sandboxes_and_no_secret_is_stored_in_plaintext() {
    let rig = Rig::new(with_pool(0));
    let variables = Some(v1::SandboxVariables { values: [("KEY".into(), "hunter2".into())].into() });
    let request = v1::CreateSandboxRequest { variables, owner: "ann".into(), is_private: true, ..Default::default() };
    assert_eq!(
        rig.sandboxes.create(request.clone(), &owner("ben")).await.unwrap_err().code,
        ErrorCode::PermissionDenied
    );
    let created = rig.sandboxes.create(request, &Requester::local()).await.unwrap();

    let listed = |by: &str| rig.sandboxes.list(&Default::default(), &owner(by)).sandboxes;
    assert_eq!((listed("ann")[0].tokens.clone(), listed("ben").len()), (None, 0));
    assert_eq!(rig.sandboxes.get(&created.id, &owner("ann")).await.unwrap(), created);
    assert_eq!(rig.sandboxes.remove(&created.id, &owner("ben")).await.unwrap_err().code, ErrorCode::SandboxNotFound);
    let stored =
        String::from_iter(rig.store.view().records().map(|record| String::from_utf8_lossy(&record.body).into_owned()));
    let tokens = created.tokens.unwrap();
    assert!(
        stored.contains(&created.id)
            && !["hunter2", &tokens.access, &tokens.url].iter().any(|secret| stored.contains(secret))
    );
}
