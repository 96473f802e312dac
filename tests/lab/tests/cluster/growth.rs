//! Tests that a cluster grows and shrinks under continuous writes.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::announce;

use super::Rig;
use crate::support::writers::{sleep_for, while_writing};

/// The maximum time for which a join or a removal may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(5);

/// The cluster grows from one node to three and five, and shrinks back to three. No acknowledged write is lost.
pub(crate) fn the_cluster_grows_and_shrinks_under_writes(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(1)?;
    let writers = cluster.hosts(&[1, 1, 1]);
    let pause = || sleep_for(Duration::from_secs(1));
    let ((), report) = while_writing(&writers, || {
        pause();
        for number in 2..=5 {
            cluster.add(number, number - 1)?;
            if number % 2 == 1 {
                cluster.wait_ready(&(1..=number).collect::<Vec<_>>())?;
                pause();
            }
        }
        for number in [4, 2] {
            let name = format!("host{number}");
            let output = cluster.host(1).jaco(&["node", "remove", &name])?.ok();
            output.with_context(|| format!("{name} is removed"))?;
            pause();
        }
        cluster.wait_ready(&[1, 3, 5])?;
        pause();
        Ok(())
    })?;
    announce(&report.summary());
    report.check(&cluster.hosts(&[1, 3, 5]))?;
    let gap = report.longest_gap();
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");
    Ok(())
}
