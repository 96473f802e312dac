//! Injects and repairs faults in the network between the hosts.
//!
//! The switch drops the frames, so established connections stall as if a cable were cut, with no reset and no carrier
//! change. The same applies to a killed host: the hosts have static ARP entries, so no connection fails with "no route
//! to host".

mod rules;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::capabilities::{Capability, check};
use crate::host::Host;
use crate::namespace::{call, inside_network, ip, nft};
use crate::process::PidRecord;
use crate::state::{HostDir, host_name, switch_address};

pub(crate) use rules::table;

/// The switch that connects all hosts of a lab. Faults accumulate until [`Network::heal`] removes them all.
#[derive(Debug)]
pub struct Network {
    keeper: PidRecord,
    subnet: u8,
    hosts: usize,
    /// The lab's directory.
    directory: PathBuf,
    /// Why netem is unavailable, if it is. Determined on first use, because the probe starts a process.
    no_netem: OnceLock<Option<String>>,
}

impl Network {
    pub(crate) fn new(keeper: PidRecord, subnet: u8, hosts: usize, directory: PathBuf) -> Self {
        Network { keeper, subnet, hosts, directory, no_netem: OnceLock::new() }
    }

    /// Returns the switch's address, from which clients outside the cluster connect to the hosts.
    pub fn address(&self) -> Ipv4Addr {
        switch_address(self.subnet)
    }

    /// Runs `work` on a thread in the switch's network namespace, where it acts as a client outside the cluster.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        inside_network(self.keeper, work)
    }

    /// Cuts the link between two hosts in both directions. Both can still reach the other hosts.
    pub fn cut(&self, a: &Host, b: &Host) -> anyhow::Result<()> {
        self.apply(&(rules::cut(a.name(), b.name()) + &rules::cut(b.name(), a.name())))
    }

    /// Drops everything that one host sends to another. The other direction stays open.
    pub fn cut_one_way(&self, from: &Host, to: &Host) -> anyhow::Result<()> {
        self.apply(&rules::cut(from.name(), to.name()))
    }

    /// Restores the link between two hosts, and leaves other faults in place.
    pub fn restore_link(&self, a: &Host, b: &Host) -> anyhow::Result<()> {
        self.apply(&(rules::restore_link(a.name(), b.name()) + &rules::restore_link(b.name(), a.name())))
    }

    /// Disconnects a host from all other hosts and from the switch's address.
    pub fn isolate(&self, host: &Host) -> anyhow::Result<()> {
        self.apply(&rules::isolate(host.name()))
    }

    /// Reverts only [`Network::isolate`]. Returns as soon as frames pass again, whereas [`Network::heal`] still has
    /// work to do at that point.
    pub fn plug_in(&self, host: &Host) -> anyhow::Result<()> {
        self.apply(&rules::plug_in(host.name()))
    }

    /// Cuts every link between two groups of hosts.
    pub fn partition(&self, left: &[&Host], right: &[&Host]) -> anyhow::Result<()> {
        let pairs = left.iter().flat_map(|a| right.iter().map(move |b| (a.name(), b.name())));
        self.apply(&pairs.map(|(a, b)| rules::cut(a, b) + &rules::cut(b, a)).collect::<String>())
    }

    /// Drops this percentage of a host's frames at random, in each direction. 0 removes the fault.
    pub fn loss(&self, host: &Host, percent: u8) -> anyhow::Result<()> {
        ensure!(percent <= 100, "a loss of {percent} percent exceeds 100");
        self.apply(&rules::loss(host.name(), percent))
    }

    /// Delays every frame of a host by this duration, in each direction. Zero removes the fault.
    ///
    /// # Errors
    /// Fails with "not available here" if the kernel has no netem. Check [`crate::Capabilities`] first.
    pub fn delay(&self, host: &Host, delay: Duration) -> anyhow::Result<()> {
        if let Some(reason) = self.no_netem() {
            bail!("delay is not available here: {reason}");
        }
        self.inside(|| set_delay(host.name(), delay))??;
        host.inside(|| set_delay("eth0", delay))?
    }

    /// Removes all network faults.
    pub fn heal(&self) -> anyhow::Result<()> {
        self.apply(&table(self.hosts))?;
        if self.no_netem().is_none() {
            for number in 1..=self.hosts {
                let port = host_name(number);
                // A host that is off has no port.
                let _ = self.inside(|| set_delay(&port, Duration::ZERO))?;
                let host = Host::open(HostDir::new(&self.directory, number))?;
                // Fails if the host is off, in which case its interface no longer exists.
                let _ = host.inside(|| set_delay("eth0", Duration::ZERO));
            }
        }
        Ok(())
    }

    fn no_netem(&self) -> Option<&str> {
        self.no_netem.get_or_init(|| check(Capability::Netem).err()).as_deref()
    }

    /// Returns the active rules, as listed by `nft`.
    pub fn rules(&self) -> anyhow::Result<String> {
        self.inside(|| call("nft", &["list", "table", "bridge", rules::TABLE]))?
    }

    fn apply(&self, script: &str) -> anyhow::Result<()> {
        self.inside(|| nft(script))?
    }

    /// Sets a host's port down without notifying the other hosts. A host that is off has no port.
    pub(crate) fn unplug(keeper: PidRecord, port: &str) -> anyhow::Result<()> {
        inside_network(keeper, || {
            if std::path::Path::new("/proc/sys/net/ipv4/conf").join(port).exists() {
                ip(&format!("link set {port} down\n"))?;
            }
            Ok(())
        })?
    }

    /// Removes a host's port.
    pub(crate) fn remove_port(keeper: PidRecord, port: &str) -> anyhow::Result<()> {
        inside_network(keeper, || {
            // Fails if the kernel has already removed the killed host's network namespace.
            let _ = call("ip", &["link", "delete", port]);
        })
    }
}

fn set_delay(device: &str, delay: Duration) -> anyhow::Result<()> {
    if delay.is_zero() {
        // Fails if the device has no qdisc to delete.
        let _ = call("tc", &["qdisc", "delete", "dev", device, "root"]);
        return Ok(());
    }
    let time = format!("{}us", delay.as_micros());
    call("tc", &["qdisc", "replace", "dev", device, "root", "netem", "delay", &time]).map(|_| ()).context("netem")
}
