//! Stalls and restarts Docker during a release, concurrently on host 1 (the oldest version) and host 2 (the newest).

use super::fixture::Fixture;

pub(crate) fn a_stalled_or_restarted_engine_causes_no_false_success(fixture: &mut Fixture) -> anyhow::Result<()> {
    let fixture = &*fixture;
    std::thread::scope(|scope| {
        let checks = [1, 2].map(|number| scope.spawn(move || disturb(fixture, number)));
        checks.into_iter().try_for_each(|check| check.join().map_err(|_| anyhow::anyhow!("a check has panicked"))?)
    })
}

fn disturb(fixture: &Fixture, number: usize) -> anyhow::Result<()> {
    let step = |step: &str| fixture.step(number, "engines", &format!("engine{number}"), step);
    step("crash_during_a_stall")?;
    step("begin_a_migration")?;
    let host = fixture.lab.host(number);
    host.stop_docker()?;
    host.start_docker()?;
    step("the_migration_runs_again")
}
