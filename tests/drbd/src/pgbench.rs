//! Runs pgbench on the replicated volume, on DRBD that is set up by hand, and on the plain disk, for `make bench`.
//!
//! Prints `sample SIDE CLIENTS TRANSACTIONS_PER_SECOND` for each run. The order of the sides rotates between rounds.

use std::path::Path;

use anyhow::Context;
use tokio::process::Command;

use crate::bed::{Bed, eventually};
use crate::machine::run;

/// Each side's name and port.
const SIDES: [(&str, u16); 3] = [("jaco", 5432), ("manual", 5433), ("plain", 5434)];
const CLIENTS: [usize; 2] = [1, 8];
const SECONDS: u32 = 6;

pub(crate) async fn measure(bed: &mut Bed, directory: &Path, rounds: usize) -> anyhow::Result<()> {
    bed.stop_clients();
    for machine in &bed.machines {
        machine.shell("/test/peers connect").await?;
    }
    let primary = bed.machine(bed.arbiter.pair()?.primary.node);
    primary.shell("/test/peers serve").await?;
    let pgbench = async |port: u16, options: &str| {
        let connection = format!("--host={} --port={port} --username=postgres", primary.address());
        let mut command = Command::new("chroot");
        command
            .arg(directory.join("root"))
            .arg("/postgres/pgbench")
            .envs([("LC_ALL", "C"), ("PGDATABASE", "postgres")]);
        run(command.args(connection.split(' ')).args(options.split(' '))).await
    };
    for (_, port) in SIDES {
        eventually("Postgres accepts connections", async || pgbench(port, "--initialize").await.map(drop)).await?;
    }
    for (round, clients) in (0..rounds).flat_map(|round| CLIENTS.map(|clients| (round, clients))) {
        for (side, port) in SIDES.into_iter().cycle().skip(round).take(SIDES.len()) {
            // In the default script, all clients would wait for the lock on one row.
            let options = format!("--builtin=simple-update --no-vacuum --client={clients} --time={SECONDS}");
            let output = pgbench(port, &options).await?;
            let rate = output.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
            println!("sample {side} {clients} {}", rate.with_context(|| format!("pgbench printed {output}"))?);
        }
    }
    Ok(())
}
