//! Injects a fault, waits for the expected reaction, repairs the cause, and checks the database.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_types::{NodeId, PairRequest, PairState};
use tokio::time::sleep;

use crate::bed::{Bed, eventually};

/// Well above the time in which DRBD detects a dead peer, and in which the agent would resume I/O.
const OBSERVATION: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    PrimaryPower,
    StandbyPower,
    BothPower,
    /// The primary reaches neither the standby nor the store, but its clients still reach it.
    PrimaryIsolated,
    /// The machines reach the store, but not each other.
    LinkDown,
    /// The link fails while there is no quorum.
    LinkDownWithoutQuorum,
    /// The connection is reset repeatedly, so that I/O is suspended while writes are in progress.
    LinkResets,
    PrimaryPaused,
    StandbyPaused,
    PrimaryDisk,
    StandbyDisk,
    PrimaryDiskHung,
    StandbyDiskHung,
    PrimaryRestored,
    StandbyRestored,
    AgentKilledInTakeover,
    PrimaryPowerInResync,
    StandbyPowerInResync,
    Switchover,
}

/// The roles before the fault.
#[derive(Clone, Copy)]
struct Roles {
    primary: NodeId,
    standby: NodeId,
}

impl Fault {
    pub(crate) const ALL: [Fault; 19] = [
        Fault::PrimaryPower,
        Fault::StandbyPower,
        Fault::BothPower,
        Fault::PrimaryIsolated,
        Fault::LinkDown,
        Fault::LinkDownWithoutQuorum,
        Fault::LinkResets,
        Fault::PrimaryPaused,
        Fault::StandbyPaused,
        Fault::PrimaryDisk,
        Fault::StandbyDisk,
        Fault::PrimaryDiskHung,
        Fault::StandbyDiskHung,
        Fault::PrimaryRestored,
        Fault::StandbyRestored,
        Fault::AgentKilledInTakeover,
        Fault::PrimaryPowerInResync,
        Fault::StandbyPowerInResync,
        Fault::Switchover,
    ];

    pub(crate) async fn run(self, bed: &mut Bed) -> anyhow::Result<()> {
        let (started, pair) = (Instant::now(), bed.arbiter.pair()?);
        let roles = Roles { primary: pair.primary.node, standby: pair.standby.node };
        self.inject_and_repair(bed, roles).await?;
        let rows = bed.check_recovered().await?;
        let times = Vec::from_iter(
            [started].into_iter().chain(bed.load.acknowledged_since(started).iter().map(|row| row.acknowledged)),
        );
        let pause =
            times.iter().zip(times.iter().skip(1)).map(|(earlier, later)| *later - *earlier).max().unwrap_or_default();
        let (pause, total) = (pause.as_secs_f64(), started.elapsed().as_secs());
        println!("  {self:?}: 0 of {rows} rows lost; no writes for {pause:.1} s; checked after {total} s");
        if matches!(self, Fault::PrimaryRestored | Fault::StandbyRestored) {
            bed.compare_copies().await?;
        }
        Ok(())
    }

    async fn inject_and_repair(self, bed: &mut Bed, roles: Roles) -> anyhow::Result<()> {
        let Roles { primary, standby } = roles;
        match self {
            Fault::PrimaryPower => fail_power(bed, primary, standby).await,
            Fault::StandbyPower => fail_power(bed, standby, primary).await,
            Fault::BothPower => {
                bed.machine(primary).power_off().await?;
                bed.machine(standby).power_off().await?;
                bed.power_on(standby)?;
                bed.power_on(primary)
            }
            Fault::PrimaryIsolated => partition(bed, &[primary], standby).await,
            Fault::LinkDown => partition(bed, &[], primary).await,
            Fault::LinkDownWithoutQuorum => partition_without_quorum(bed, roles).await,
            Fault::LinkResets => reset_link(bed, primary).await,
            Fault::PrimaryPaused => pause(bed, primary, standby).await,
            Fault::StandbyPaused => pause(bed, standby, primary).await,
            Fault::PrimaryDisk => fail_disk(bed, primary, standby).await,
            Fault::StandbyDisk => fail_disk(bed, standby, primary).await,
            Fault::PrimaryDiskHung => hang_disk(bed, primary, standby).await,
            Fault::StandbyDiskHung => hang_disk(bed, standby, primary).await,
            Fault::PrimaryRestored => restore(bed, primary).await,
            Fault::StandbyRestored => restore(bed, standby).await,
            Fault::AgentKilledInTakeover => kill_agent_in_takeover(bed, roles).await,
            Fault::PrimaryPowerInResync => fail_power_in_resync(bed, primary, roles).await,
            Fault::StandbyPowerInResync => fail_power_in_resync(bed, standby, roles).await,
            Fault::Switchover => switch_over(bed, standby).await,
        }
    }
}

async fn fail_power(bed: &mut Bed, victim: NodeId, survivor: NodeId) -> anyhow::Result<()> {
    bed.machine(victim).power_off().await?;
    bed.wait_for_writes(survivor).await?;
    bed.power_on(victim)
}

/// The machines' kernel keeps stable writes on by itself, so the test clears the setting as newer kernels do.
async fn switch_over(bed: &mut Bed, standby: NodeId) -> anyhow::Result<()> {
    bed.machine(standby).shell("echo 0 >/sys/block/drbd100000/queue/stable_writes").await?;
    bed.arbiter.update(|record| record.request = Some(PairRequest::SwitchOver(standby))).await?;
    bed.wait_for_writes(standby).await?;
    bed.machine(standby).shell("grep 1 /sys/block/drbd100000/queue/stable_writes").await?;
    bed.arbiter.update(|record| record.request = None).await
}

async fn partition(bed: &Bed, without_quorum: &[NodeId], survivor: NodeId) -> anyhow::Result<()> {
    bed.arbiter.cut_off(without_quorum);
    bed.set_partitioned(true).await?;
    bed.wait_for_writes(survivor).await?;
    bed.set_partitioned(false).await?;
    bed.arbiter.cut_off(&[]);
    Ok(())
}

/// A connected pair needs no quorum, but a primary without its standby acknowledges nothing until it has one.
async fn partition_without_quorum(bed: &Bed, roles: Roles) -> anyhow::Result<()> {
    bed.arbiter.cut_off(&[roles.primary, roles.standby]);
    sleep(OBSERVATION / 2).await;
    bed.wait_for_writes(roles.primary).await?;
    bed.set_partitioned(true).await?;
    let partitioned = Instant::now();
    sleep(OBSERVATION).await;
    ensure!(bed.load.acknowledged_since(partitioned).iter().all(|row| row.sent < partitioned), "writes were not held");
    bed.set_partitioned(false).await?;
    bed.wait_for_writes(roles.primary).await?;
    bed.arbiter.cut_off(&[]);
    Ok(())
}

async fn reset_link(bed: &mut Bed, primary: NodeId) -> anyhow::Result<()> {
    for _ in 0..8 {
        bed.machine(primary).shell("ss --kill --tcp state established dst 10.96.1.0/24 | grep -q :7800").await?;
        bed.wait_for_writes(primary).await?;
        bed.wait_until_in_sync().await?;
    }
    Ok(())
}

async fn pause(bed: &mut Bed, victim: NodeId, survivor: NodeId) -> anyhow::Result<()> {
    bed.machine(victim).set_paused(true)?;
    bed.wait_for_writes(survivor).await?;
    bed.machine(victim).set_paused(false)
}

async fn fail_disk(bed: &mut Bed, victim: NodeId, survivor: NodeId) -> anyhow::Result<()> {
    bed.machine(victim).fail_disk().await?;
    eventually("the failure is recorded", async || {
        let pair = bed.arbiter.pair()?;
        ensure!(!pair.state.is_in_sync() && pair.primary.node == survivor, "{pair:?}");
        Ok(())
    })
    .await?;
    fail_power(bed, victim, survivor).await
}

async fn hang_disk(bed: &mut Bed, victim: NodeId, survivor: NodeId) -> anyhow::Result<()> {
    bed.machine(victim).set_disk_hung(true).await?;
    sleep(OBSERVATION).await;
    bed.wait_for_writes(survivor).await?;
    bed.machine(victim).set_disk_hung(false).await
}

/// Both copies receive rows after the snapshot, so DRBD's bitmap does not show that the snapshot lacks them.
async fn restore(bed: &mut Bed, victim: NodeId) -> anyhow::Result<()> {
    bed.machine(victim).take_snapshot().await?;
    bed.check_recovered().await?;
    bed.machine(victim).restore_snapshot().await?;
    bed.arbiter.mark_restored(victim).await?;
    bed.power_on(victim)
}

/// The agent is killed right after its commit, and again while it mounts the volume or starts the database.
async fn kill_agent_in_takeover(bed: &mut Bed, roles: Roles) -> anyhow::Result<()> {
    bed.machine(roles.primary).power_off().await?;
    let script = "until [ -e /run/jaco-volumes/*/promoting ] || grep -q ro:Primary /proc/drbd; do sleep 0.02; done
                  pkill -KILL jaco-drbd-lab
                  until grep -q drbd /proc/mounts; do sleep 0.02; done
                  pkill -KILL jaco-drbd-lab || true";
    bed.machine(roles.standby).shell(script).await?;
    bed.wait_for_writes(roles.standby).await?;
    bed.power_on(roles.primary)
}

/// The standby has an inconsistent copy at the time of the second fault, so it must not take over.
async fn fail_power_in_resync(bed: &mut Bed, victim: NodeId, roles: Roles) -> anyhow::Result<()> {
    bed.set_partitioned(true).await?;
    bed.wait_for_writes(roles.primary).await?;
    let fill = "dd if=/dev/urandom of=$(echo /run/jaco-volumes/mounts/*)/filler bs=1M count=48 conv=fsync status=none";
    bed.machine(roles.primary).shell(fill).await?;
    bed.set_partitioned(false).await?;
    bed.machine(roles.standby).shell("until grep -q SyncTarget /proc/drbd; do sleep 0.1; done").await?;
    bed.machine(victim).power_off().await?;
    sleep(OBSERVATION).await;
    let pair = bed.arbiter.pair()?;
    ensure!(pair.primary.node == roles.primary && !matches!(pair.state, PairState::InSync(_)), "{pair:?}");
    bed.power_on(victim)
}
