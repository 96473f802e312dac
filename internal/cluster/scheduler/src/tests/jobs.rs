//! Tests `pre_deploy` and scheduled jobs in simulated time.

use super::*;

fn job(spec: JobSpec) -> ServiceSpec {
    ServiceSpec { job: Some(spec), restart: RestartMode::No, ..service(0) }
}

fn scheduled(cron: &str, spec: JobSpec) -> World {
    let world = World::current(&["a", "b"]);
    let schedule = Some(Schedule { cron: cron.into(), time_zone: "UTC".into() });
    world.apply(super::spec("shop", [("job", with_volume(job(JobSpec { schedule, ..spec })))]));
    world.settle();
    world
}

fn runs(world: &World) -> Vec<(u32, RunState)> {
    world.plan_all();
    world.view().get::<Job>("shop/job").unwrap().runs.iter().map(|run| (run.number, run.state)).collect()
}

fn complete(world: &World, number: u32) {
    world.observe(&format!("shop-job-{number}"), ReplicaState::Completed, None);
    world.settle();
}

pub(super) fn migrating(world: &World, image: &str, replicas: u32) {
    let migration = with_dependency(
        job(JobSpec { pre_deploy: true, ..JobSpec::default() }),
        "db",
        DependencyCondition::Healthy,
        true,
    );
    world.apply(spec("shop", [("db", service(1)), ("job", migration), ("web", with_image(service(replicas), image))]));
    world.settle();
}

#[test]
fn a_migration_runs_once_per_update_and_its_failure_changes_nothing() {
    let world = World::current(&["a", "b"]);
    migrating(&world, "web:1", 1);
    assert_eq!(world.replica("shop-web-0").waiting_on, [service_name("job")]);
    migrating(&world, "web:1", 2);
    complete(&world, 1);
    migrating(&world, "web:1", 3);
    assert_eq!(
        (runs(&world), world.deployment("shop").status),
        (vec![(1, RunState::Succeeded)], DeploymentStatus::Active)
    );
    migrating(&world, "web:2", 1);
    assert_eq!(world.replicas("shop").iter().filter(|replica| replica.service.as_str() == "web").count(), 3);
    world.fail("shop-job-2");
    world.settle();
    assert_eq!((world.deployment("shop").active_revision, world.replica("shop-web-0").generation), (3, 1));
    assert_eq!(runs(&world), [(1, RunState::Succeeded), (2, RunState::Failed)]);
}

#[test]
fn a_new_update_lets_the_running_migration_finish_first() {
    let world = World::current(&["a"]);
    migrating(&world, "web:1", 1);
    migrating(&world, "web:2", 1);
    assert_eq!(runs(&world), [(1, RunState::Running)]);
    complete(&world, 1);
    assert_eq!(runs(&world)[1], (2, RunState::Running));
    assert!(world.view().get::<ReplicaObserved>("shop-web-0").is_none(), "nothing starts before the job");
    world.fail("shop-job-2");
    assert_eq!(world.reason("shop").as_deref(), Some("job_failed"));
}

#[test]
fn a_year_of_daily_runs_stays_with_its_data_and_within_its_history() {
    let world = scheduled("@daily", JobSpec::default());
    for day in 1..=365 {
        world.wait(86_400);
        complete(&world, day);
    }
    assert_eq!(runs(&world), [363, 364, 365].map(|number| (number, RunState::Succeeded)));
    assert_eq!(world.spread("shop"), [("a".to_owned(), 3)].into());
}

#[test]
fn an_outage_and_a_wrong_clock_cause_one_run_at_most() {
    let world = scheduled("* * * * *", JobSpec::default());
    let set_back = |seconds: u64| world.facts.borrow_mut().wall_ms -= seconds * 1000;
    world.wait(30 * 86_400);
    complete(&world, 1);
    set_back(90);
    world.wait(1);
    world.wait(89);
    assert_eq!(runs(&world).len(), 1, "the same minute does not fire again");
    set_back(30 * 86_400);
    assert_eq!(runs(&world).len(), 1);
    world.wait(60);
    assert_eq!(runs(&world).len(), 2, "the schedule does not wait a month");
}

#[test]
fn a_run_that_is_due_beside_another_follows_the_concurrency() {
    for (concurrency, max_runs) in [(Concurrency::Forbid, 1), (Concurrency::Allow, JobSpec::MAX_ACTIVE_RUNS)] {
        let world = scheduled("* * * * *", JobSpec { concurrency, ..JobSpec::default() });
        (0..15).for_each(|_| world.wait(60));
        assert_eq!(runs(&world).len(), max_runs);
        assert!(!world.audited("job_skipped").is_empty());
    }
    let world = scheduled("* * * * *", JobSpec { concurrency: Concurrency::Replace, ..JobSpec::default() });
    world.wait(60);
    world.start_all();
    world.wait(60);
    assert_eq!(runs(&world), [(1, RunState::Failed), (2, RunState::Pending)]);
    world.observe("shop-job-1", ReplicaState::Stopped, None);
    assert_eq!(runs(&world)[1], (2, RunState::Running));
}

#[test]
fn a_run_fails_with_its_node_and_at_its_deadline() {
    let world = scheduled("@hourly", JobSpec { deadline: Some(Duration::from_secs(90)), ..JobSpec::default() });
    world.wait(3600);
    world.set_node("a", NodeState::Down);
    world.wait(3600);
    world.wait(89);
    assert_eq!(runs(&world), [(1, RunState::Failed), (2, RunState::Pending)], "the second waits for its data");
    world.wait(1);
    assert_eq!(runs(&world)[1], (2, RunState::Failed));
}

#[test]
fn scaling_during_a_rollback_does_not_run_the_old_migration() {
    let world = World::current(&["a"]);
    for (number, image) in [(1, "web:1"), (2, "web:2")] {
        migrating(&world, image, 2);
        complete(&world, number);
    }
    super::rollouts::roll_back(&world);
    world.change(&intent::ServiceChange::Scale([(service_name("web"), 3)].into()));
    world.settle();
    assert_eq!(runs(&world).len(), 2);
}

#[test]
fn a_migration_ends_even_if_its_job_is_removed() {
    let world = World::current(&["a"]);
    migrating(&world, "web:1", 1);
    world.apply(spec("shop", [("db", service(1))]));
    assert_eq!(runs(&world), [(1, RunState::Running)]);
    complete(&world, 1);
    assert_eq!(world.ids("shop"), ["shop-db-0"]);
}

#[test]
fn a_rollback_to_an_aborted_revision_does_not_skip_its_migration() {
    let world = World::current(&["a"]);
    migrating(&world, "web:1", 1);
    complete(&world, 1);
    migrating(&world, "web:2", 1);
    world.fail("shop-job-2");
    let rolled = intent::rollback(&world.view(), &deployment("shop"), Some(2), &Requester::local(), 5).unwrap();
    world.commit(rolled.transaction).unwrap();
    world.settle();
    assert_eq!(world.replica("shop-web-0").revision, 1);
}

#[test]
fn scaling_does_not_repeat_a_failed_migration_and_a_rollback_to_its_revision_does_not_skip_it() {
    let world = World::current(&["a"]);
    migrating(&world, "web:1", 1);
    complete(&world, 1);
    migrating(&world, "web:2", 1);
    world.change(&intent::ServiceChange::Scale([(service_name("db"), 2)].into()));
    world.settle();
    world.fail("shop-job-2");
    assert_eq!((runs(&world).len(), world.deployment("shop").active_revision), (2, 1));
    let rolled = intent::rollback(&world.view(), &deployment("shop"), Some(2), &Requester::local(), 5).unwrap();
    world.commit(rolled.transaction).unwrap();
    world.settle();
    // The failed run of this same revision still counts, so the rollback is aborted immediately. An apply retries the
    // migration.
    assert_eq!((runs(&world).len(), world.deployment("shop").active_revision), (2, 1));
    assert_eq!(world.replica("shop-web-0").revision, 1);
    migrating(&world, "web:2", 1);
    assert_eq!(runs(&world).len(), 3);
}

fn reason_of_last_run(world: &World) -> String {
    world.view().get::<Job>("shop/job").unwrap().runs.last().unwrap().reason.clone()
}

#[test]
fn a_migration_on_an_unresponsive_node_is_awaited_and_its_result_counts() {
    let world = World::current(&["a", "b"]);
    migrating(&world, "web:1", 1);
    let host = world.replica("shop-job-1").hostname.to_string();
    world.set_node(&host, NodeState::Down);
    migrating(&world, "web:1", 1);
    world.wait(86_400);
    assert_eq!(runs(&world), [(1, RunState::Running)]);
    assert!(reason_of_last_run(&world).contains(&format!("`jaco node remove {host}`")));
    world.set_node(&host, NodeState::Ready);
    complete(&world, 1);
    assert_eq!((runs(&world), reason_of_last_run(&world)), (vec![(1, RunState::Succeeded)], String::new()));
}

#[test]
fn no_run_starts_beside_one_whose_end_its_node_has_not_reported() {
    let ends: [fn(&World, &str); 2] =
        [|world, host| world.set_node(host, NodeState::Ready), |world, host| world.remove_node(host)];
    let cases =
        [Concurrency::Forbid, Concurrency::Replace].map(|concurrency| [(concurrency, true), (concurrency, false)]);
    for (concurrency, has_reported_start) in cases.into_iter().flatten() {
        for end in ends {
            let world = World::current(&["a", "b"]);
            let schedule = Some(Schedule { cron: "@hourly".into(), time_zone: "UTC".into() });
            world.apply(spec(
                "shop",
                [("job", job(JobSpec { schedule, concurrency, history: 0, ..JobSpec::default() }))],
            ));
            world.settle();
            world.wait(3600);
            if has_reported_start {
                world.start_all();
            }
            let host = world.replica("shop-job-1").hostname.to_string();
            world.set_node(&host, NodeState::Down);
            world.wait(3600);
            assert_eq!(runs(&world), [(1, RunState::Failed), (2, RunState::Pending)]);
            assert!(reason_of_last_run(&world).contains(&format!("shop-job-1 to exit on {host}")));
            end(&world, &host);
            world.settle();
            assert_eq!(runs(&world).last(), Some(&(2, RunState::Running)));
        }
    }
}

#[test]
fn a_migration_waits_for_that_of_a_deleted_deployment() {
    let world = World::current(&["a", "b"]);
    migrating(&world, "web:1", 1);
    let host = world.replica("shop-job-1").hostname.to_string();
    world.set_node(&host, NodeState::Down);
    world.commit(intent::delete(&world.view(), &deployment("shop"), "local").unwrap().transaction).unwrap();
    world.settle();
    migrating(&world, "web:1", 1);
    assert_eq!(runs(&world), [(2, RunState::Pending)]);
    world.set_node(&host, NodeState::Ready);
    world.settle();
    assert_eq!(runs(&world), [(2, RunState::Running)]);
}
