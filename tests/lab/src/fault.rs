//! Injects faults that an application must survive into one host, and repairs them as an operator would.
//!
//! Disk faults require a [`crate::DataDisk::WithEngine`].

use std::time::{Duration, Instant};

use anyhow::Context;

use crate::state::DATA_DISK;
use crate::{Host, JacodOptions, Lab};

/// How long a host stays off during a reboot.
const REBOOT_DELAY: Duration = Duration::from_secs(20);
/// How long a flapping link is down and then up. The downtime exceeds the default `node_down_after`.
const FLAP_PERIODS: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(10)];
const MEMORY_HEADROOM: u64 = 16 << 20;
/// The unit's `RestartSec`.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// A fault that can be injected into a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The host stops immediately, without closing any connection.
    PowerFailure,
    /// The daemons shut down cleanly, and the host boots again after 20 s.
    Reboot,
    /// `jacod` receives SIGKILL and is restarted.
    DaemonKilled,
    /// `jacod` receives SIGSTOP.
    DaemonFrozen,
    /// Docker stops, and so do its containers.
    EngineStopped,
    /// Docker receives SIGSTOP. Its containers keep running.
    EngineFrozen,
    /// Docker is replaced with a newer version, which restarts the containers.
    EngineUpgraded,
    /// The disk has no free blocks.
    DiskFull,
    /// The file system has become read-only, as after an I/O error.
    DiskReadOnly,
    /// Every write to the disk blocks.
    DiskStalled,
    /// The disk has no free inodes.
    NoInodes,
    /// Almost no memory is left for the page cache or for new allocations.
    OutOfMemory,
    /// The host receives no mesh packets.
    MeshOneWay,
    /// The host neither receives nor sends mesh packets.
    MeshBlocked,
    /// The host's link is down for 15 s out of every 25 s.
    Flapping,
    /// The host's link loses 20 % of the packets in each direction.
    PacketLoss,
    /// `net.ipv4.ip_forward` is set to 0.
    ForwardingOff,
    /// All nftables rules are flushed, as on a restart of `nftables.service`.
    FirewallReloaded,
}

impl Fault {
    /// Every fault, with its name.
    pub const ALL: [(Fault, &str); 18] = [
        (Fault::PowerFailure, "power-cut"),
        (Fault::Reboot, "reboot"),
        (Fault::DaemonKilled, "jacod-killed"),
        (Fault::DaemonFrozen, "jacod-frozen"),
        (Fault::EngineStopped, "engine-stopped"),
        (Fault::EngineFrozen, "engine-frozen"),
        (Fault::EngineUpgraded, "engine-upgraded"),
        (Fault::DiskFull, "disk-full"),
        (Fault::DiskReadOnly, "disk-read-only"),
        (Fault::DiskStalled, "disk-stalled"),
        (Fault::NoInodes, "no-inodes"),
        (Fault::OutOfMemory, "out-of-memory"),
        (Fault::MeshOneWay, "mesh-one-way"),
        (Fault::MeshBlocked, "mesh-blocked"),
        (Fault::Flapping, "flapping"),
        (Fault::PacketLoss, "packet-loss"),
        (Fault::ForwardingOff, "forwarding-off"),
        (Fault::FirewallReloaded, "firewall-reloaded"),
    ];
}

/// The target host of a fault.
#[derive(Debug, Clone, Copy)]
pub struct Victim<'a> {
    /// The lab that the host belongs to.
    pub lab: &'a Lab,
    /// The host.
    pub host: &'a Host,
    /// The options of the host's `jacod`, or `None` if the host runs another orchestrator.
    pub daemon: Option<&'a JacodOptions>,
    /// The UDP port of the container overlay network.
    pub mesh_port: u16,
}

impl Victim<'_> {
    /// Injects a fault and repairs it at `end`. Returns when the repair is complete, or at `end` for a fault that
    /// clears by itself.
    pub fn inject_and_repair(&self, fault: Fault, end: Instant) -> anyhow::Result<()> {
        self.inject(fault, end).with_context(|| format!("injecting {fault:?}"))?;
        while Instant::now() < end {
            sleep_at_most(RESTART_DELAY, end);
            // A start may fail during a disk or memory fault, and systemd would retry it.
            let _ = self.restart_daemons(fault);
        }
        self.repair(fault).with_context(|| format!("repairing {fault:?}"))
    }

    /// Injects a fault without repairing it. For a multi-step fault, such as a flapping link, returns no later than
    /// `end`.
    pub fn inject(&self, fault: Fault, end: Instant) -> anyhow::Result<()> {
        let Victim { lab, host, .. } = *self;
        match fault {
            Fault::PowerFailure => host.kill(),
            Fault::Reboot => {
                if self.daemon.is_some() {
                    host.jacod().stop()?;
                }
                host.stop_docker()?;
                host.kill()?;
                sleep_at_most(REBOOT_DELAY, end);
                host.boot()
            }
            Fault::DaemonKilled => host.jacod().kill9(),
            Fault::DaemonFrozen => host.jacod().pause(),
            Fault::EngineStopped => host.stop_docker(),
            Fault::EngineFrozen => self.shell("kill -STOP $(cat /run/docker.pid)"),
            Fault::EngineUpgraded => host.upgrade_docker(),
            Fault::DiskFull => host.fill_disk(0),
            Fault::DiskReadOnly => self.shell(&format!("mount -o remount,abort {DATA_DISK}")),
            Fault::DiskStalled => self.shell(&format!("fsfreeze --freeze {DATA_DISK}")),
            Fault::NoInodes => {
                let dir = host.path(DATA_DISK)?.join("small-files");
                std::fs::create_dir(&dir)?;
                let failure = (0..u64::MAX).find_map(|name| std::fs::File::create(dir.join(name.to_string())).err());
                failure
                    .filter(|error| error.kind() != std::io::ErrorKind::StorageFull)
                    .map_or(Ok(()), |error| Err(error.into()))
            }
            Fault::OutOfMemory => host.limit_memory(Some(MEMORY_HEADROOM)),
            Fault::MeshOneWay => self.block_mesh("input"),
            Fault::MeshBlocked => self.block_mesh("input").and_then(|()| self.block_mesh("output")),
            Fault::Flapping => {
                while Instant::now() < end {
                    lab.network().isolate(host)?;
                    sleep_at_most(FLAP_PERIODS[0], end);
                    lab.network().plug_in(host)?;
                    sleep_at_most(FLAP_PERIODS[1], end);
                }
                Ok(())
            }
            Fault::PacketLoss => lab.network().loss(host, 20),
            Fault::ForwardingOff => self.shell("echo 0 >/proc/sys/net/ipv4/ip_forward"),
            Fault::FirewallReloaded => self.shell("nft flush ruleset"),
        }
    }

    /// Repairs a fault as an operator would.
    pub fn repair(&self, fault: Fault) -> anyhow::Result<()> {
        let Victim { lab, host, .. } = *self;
        match fault {
            Fault::Reboot | Fault::DaemonKilled | Fault::EngineUpgraded | Fault::Flapping => {}
            Fault::PowerFailure => host.boot()?,
            Fault::DaemonFrozen => host.jacod().resume()?,
            Fault::EngineStopped => host.start_docker()?,
            Fault::EngineFrozen => self.shell("kill -CONT $(cat /run/docker.pid)")?,
            Fault::DiskFull => host.free_disk()?,
            Fault::DiskReadOnly => host.kill().and_then(|()| host.boot())?,
            Fault::DiskStalled => self.shell(&format!("fsfreeze --unfreeze {DATA_DISK}"))?,
            Fault::NoInodes => self.shell(&format!("rm -r {DATA_DISK}/small-files"))?,
            Fault::OutOfMemory => host.limit_memory(None)?,
            Fault::MeshOneWay | Fault::MeshBlocked => self.shell("nft delete table inet provider")?,
            Fault::PacketLoss => lab.network().loss(host, 0)?,
            Fault::ForwardingOff => self.shell("echo 1 >/proc/sys/net/ipv4/ip_forward")?,
            Fault::FirewallReloaded => host.stop_docker().and_then(|()| host.start_docker())?,
        }
        self.restart_daemons(fault)
    }

    /// Emulates the units' `Restart=` setting.
    fn restart_daemons(&self, fault: Fault) -> anyhow::Result<()> {
        let host = self.host;
        if fault == Fault::OutOfMemory && !host.has_engine_process() {
            host.start_docker()?;
        }
        match self.daemon {
            Some(options) if host.is_running() && !host.jacod().is_running() => host.spawn_jacod(options).map(drop),
            Some(_) | None => Ok(()),
        }
    }

    fn block_mesh(&self, hook: &str) -> anyhow::Result<()> {
        let chain =
            format!("chain {hook} {{ type filter hook {hook} priority -10; udp dport {} drop; }}", self.mesh_port);
        self.shell(&format!("echo 'table inet provider {{ {chain}; }}' | nft --file -"))
    }

    fn shell(&self, script: &str) -> anyhow::Result<()> {
        self.host.run(&["sh", "-ec", script])?.ok().map(drop)
    }
}

#[allow(clippy::disallowed_methods)] // A fault has a fixed duration.
fn sleep_at_most(length: Duration, end: Instant) {
    std::thread::sleep(length.min(end.saturating_duration_since(Instant::now())));
}
