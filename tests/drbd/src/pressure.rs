//! Checks that DRBD on loop devices keeps writing while both machines are in direct reclaim.
//!
//! The loop driver, the host's file system, TCP and WireGuard all allocate memory in order to write out a dirty page. If
//! such an allocation waited for that page, the machine would deadlock.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use tokio::time::sleep;

use crate::bed::Bed;
use crate::faults::Fault;
use crate::machine::Machine;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// In reclaim, an emulated CPU can take longer than the agent's 2 s to respond to a ping. The roles could then change,
/// and the standby has no memory left for a database. A deadlock outlasts even this timeout, which is DRBD's maximum.
const PING_TIMEOUT_IN_RECLAIM: Duration = Duration::from_secs(30);
/// The timeout that the agent sets.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Pins all but 40 MiB, and lets dirty pages fill most of the rest. Each write of the loop lands in the volume if it is
/// mounted here, and otherwise on the disk that stores the copy. Bursts of anonymous memory outrun `kswapd`.
const START: &str = r#"
    mkdir /hog; mount -t ramfs hog /hog
    dd if=/dev/zero of=/hog/file bs=1M count=$(awk '/MemAvailable/ { print int($2 / 1024) - 40 }' /proc/meminfo) status=none
    sysctl -q vm.dirty_ratio=80 vm.dirty_background_ratio=60 vm.watermark_scale_factor=1
    while [ -e /hog/file ]; do
        directory=$(echo /run/jaco-volumes/mounts/*/data)
        [ -d "$directory" ] || directory=/disk
        dd if=/dev/zero of="$directory/churn" bs=4M count=24 conv=notrunc status=none || sleep 1
    done &>/dev/null &
    while [ -e /hog/file ]; do dd if=/dev/zero of=/dev/null bs=16M count=1 || true; sleep 1; done &>/dev/null &
"#;

#[derive(Clone, Copy, Default)]
struct Counters {
    /// Pages that processes have scanned in direct reclaim.
    scanned: u64,
    /// Kibibytes that DRBD has written to the local copy since it was attached.
    written: u64,
    oom_kills: u64,
}

async fn counters(machine: &Machine) -> anyhow::Result<Counters> {
    let text = machine.shell("cat /proc/vmstat /proc/drbd").await?.replace(':', " ");
    let words = Vec::from_iter(text.split_whitespace());
    let value = |name: &str| words.iter().skip_while(|word| **word != name).nth(1)?.parse().ok();
    let value = |name: &str| value(name).with_context(|| format!("there is no counter {name}"));
    Ok(Counters { scanned: value("pgscan_direct")?, written: value("dw")?, oom_kills: value("oom_kill")? })
}

async fn set_ping_timeout(machine: &Machine, timeout: Duration) -> anyhow::Result<()> {
    let (local, tenths) = (machine.node.0, timeout.as_millis() / 100);
    let addresses = format!("10.96.1.{local}:7800 10.96.1.{}:7800", 3 - local);
    machine.shell(&format!("drbdsetup net-options {addresses} --ping-timeout={tenths}")).await.map(drop)
}

pub(crate) async fn run(bed: &mut Bed, duration: Duration) -> anyhow::Result<()> {
    for machine in &bed.machines {
        set_ping_timeout(machine, PING_TIMEOUT_IN_RECLAIM).await?;
        machine.shell(START).await?;
    }
    let (started, pair) = (Instant::now(), bed.arbiter.pair()?);
    let mut previous = [Counters::default(); 2];
    while started.elapsed() < duration {
        let since = Instant::now();
        sleep(SAMPLE_INTERVAL).await;
        for (machine, previous) in bed.machines.iter().zip(&mut previous) {
            let now = counters(machine).await?;
            ensure!(now.scanned > previous.scanned, "machine {} is not in direct reclaim", machine.node.0);
            ensure!(now.written != previous.written, "machine {} has stopped writing", machine.node.0);
            *previous = now;
        }
        let (minutes, rows) = (started.elapsed().as_secs() / 60, bed.load.acknowledged_since(since).len());
        let machines = previous.map(|Counters { scanned, written, oom_kills }| {
            format!("{scanned} pages scanned, {} MiB written, {oom_kills} OOM kills", written >> 10)
        });
        println!("  minute {minutes}: {rows} rows; {}", machines.join("; "));
        ensure!(bed.arbiter.pair()? == pair, "the machines were disconnected");
        ensure!(rows > 0, "the database has stopped acknowledging rows");
    }
    // Dirty pages cannot be freed while I/O is suspended, and the agent needs memory to end that. The default limits
    // must leave it enough.
    for machine in &bed.machines {
        machine.shell("sysctl -q vm.dirty_ratio=20 vm.dirty_background_ratio=10").await?;
        set_ping_timeout(machine, PING_TIMEOUT).await?;
    }
    // The roles must stay, because the standby has no memory left for a database.
    Fault::LinkDown.run(bed).await?;
    for machine in &bed.machines {
        machine.shell("rm /hog/file; ! dmesg | grep -A 30 'blocked for more than'").await?;
    }
    println!("  0 of {} rows lost", bed.check_recovered().await?);
    Ok(())
}
