//! Runs the keeper, which holds the switch's network namespace while a lab runs, and cleans up when the lab stops.
//!
//! The lab stops when the keeper's standard input is closed. The lab's owner holds the other end of the pipe, so this
//! happens no matter how the owner exits. Once the keeper has read `detach`, only a signal stops the lab.

use std::io::Read;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::SignalFd;
use serde::{Deserialize, Serialize};

use super::{StartResult, send_result};
use crate::cgroup::{self, Group};
use crate::eventually;
use crate::namespace::{call, ip, nft, set_net_sysctls};
use crate::network::table;
use crate::options::LabOptions;
use crate::process::PidRecord;
use crate::state::{
    DATA_DISK, HostDir, HostSpec, Lock, LockError, Record, SWITCH, hardware_address, host_name, read_json,
    switch_address, write_json,
};

/// The keeper's startup parameters.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The lab options.
    pub(crate) options: LabOptions,
    /// The process that starts the lab.
    pub(crate) owner: PidRecord,
    /// The owner's command line.
    pub(crate) command: String,
}

/// Starts a lab, and removes it when it stops. `request` is JSON.
///
/// # Errors
/// Fails if the lab cannot be removed completely. The next lab retries the cleanup.
pub fn keep(request: &str) -> anyhow::Result<()> {
    // Ctrl-C must reach only the owner. The keeper then notices that the owner has exited.
    nix::unistd::setsid().context("cannot create a session")?;
    let request: Request = serde_json::from_str(request).context("the keeper's request")?;
    let signals = block_signals()?;
    match prepare(&request) {
        Ok((mut lock, mut record)) => {
            send_result(&StartResult::Switch(Box::new(record.clone())));
            let waited = wait_for_shutdown(&signals, &mut lock, &mut record);
            clear(&record)?;
            lock.clear()?;
            waited
        }
        Err(error) => {
            match error.downcast_ref::<LockError>() {
                Some(taken) => send_result(&StartResult::Taken(taken.clone())),
                None => send_result(&StartResult::Failed(format!("{error:#}"))),
            }
            Ok(())
        }
    }
}

fn block_signals() -> anyhow::Result<SignalFd> {
    let mut set = SigSet::empty();
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        set.add(signal);
    }
    set.thread_block().context("blocking signals")?;
    SignalFd::new(&set).context("cannot create a signalfd")
}

fn prepare(request: &Request) -> anyhow::Result<(Lock, Record)> {
    let mut lock = lock_and_clean_up(&request.options.name)?;
    let dir = tempfile::Builder::new().prefix("jaco-lab-").tempdir()?.keep();
    let record = Record {
        folder: dir,
        owner: request.owner,
        command: request.command.clone(),
        keeper: PidRecord::of(std::process::id())?,
        subnet: free_subnet()?,
        options: request.options.clone(),
        detached: false,
    };
    lock.record(&record)?;
    match write_specs(&record).and_then(|()| create_switch(&record)) {
        Ok(()) => Ok((lock, record)),
        Err(error) => {
            clear(&record)?;
            lock.clear()?;
            Err(error)
        }
    }
}

/// Acquires the lock and removes the leftovers of an earlier lab with this name: the lab recorded in the lock file, and
/// all processes in its cgroups.
pub(crate) fn lock_and_clean_up(lab: &str) -> anyhow::Result<Lock> {
    let (mut lock, stale) = Lock::acquire(lab)?;
    if let Some(stale) = stale {
        clear(&stale).context("cannot remove the leftovers of an earlier lab")?;
        lock.clear()?;
    }
    for host in cgroup::hosts(lab) {
        let _ = cgroup::set_frozen(&host, false);
        cgroup::remove(&host).context("cannot remove the leftovers of an earlier lab")?;
    }
    Ok(lock)
}

fn write_specs(record: &Record) -> anyhow::Result<()> {
    for number in 1..=record.options.hosts {
        let dir = HostDir::new(&record.folder, number);
        dir.create()?;
        let spec = HostSpec {
            number,
            hosts: record.options.hosts,
            subnet: record.subnet,
            lab_name: record.options.name.clone(),
            lab: record.folder.clone(),
            keeper: record.keeper,
            docker: record.options.docker,
            docker_args: record.options.docker_args.clone(),
            data_disk: record.options.data_disk,
        };
        write_json(&dir.spec(), &spec)?;
    }
    Ok(())
}

/// Returns the first of 10.99.0.0/24, 10.99.1.0/24, … in which the machine has neither an address nor a route.
fn free_subnet() -> anyhow::Result<u8> {
    let used = call("ip", &["-4", "-oneline", "address", "show"])?
        + &call("ip", &["-4", "-oneline", "route", "show", "table", "all"])?;
    let is_free = |number: &u8| !used.contains(&format!(" 10.99.{number}."));
    (0..=255).find(is_free).context("no free subnet in 10.99.0.0/16")
}

fn create_switch(record: &Record) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create the switch's network namespace")?;
    let (address, hardware) = (switch_address(record.subnet), hardware_address(record.subnet, SWITCH));
    ip(&format!(
        "link set lo up\nlink add br0 address {hardware} type bridge\naddress add {address}/24 dev br0\nlink set br0 up\n"
    ))?;
    set_net_sysctls(&[
        // Bridged frames must not pass through the packet filter for routed traffic.
        ("bridge/bridge-nf-call-iptables", "0"),
        ("bridge/bridge-nf-call-ip6tables", "0"),
        ("bridge/bridge-nf-call-arptables", "0"),
        ("ipv6/conf/br0/disable_ipv6", "1"),
        ("ipv6/conf/default/disable_ipv6", "1"),
        // The hosts use this address as their DNS server, and nothing listens on it. Every lookup must be refused
        // immediately.
        ("ipv4/icmp_ratelimit", "0"),
        ("ipv4/tcp_tw_reuse", "1"),
        ("ipv4/ip_local_port_range", "32768 65535"),
    ]);
    nft(&table(record.options.hosts))
}

fn wait_for_shutdown(signals: &SignalFd, lock: &mut Lock, record: &mut Record) -> anyhow::Result<()> {
    let stdin = std::io::stdin();
    loop {
        let mut descriptors = vec![PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        if !record.detached {
            descriptors.push(PollFd::new(stdin.as_fd(), PollFlags::POLLIN));
        }
        match poll(&mut descriptors, PollTimeout::NONE) {
            Ok(_) => {}
            Err(nix::errno::Errno::EINTR) => continue,
            Err(error) => return Err(error).context("poll"),
        }
        let is_ready = |index: usize| descriptors.get(index).and_then(PollFd::any).unwrap_or(false);
        if is_ready(0) {
            return Ok(());
        }
        if is_ready(1) {
            let mut word = [0; 16];
            if stdin.lock().read(&mut word).unwrap_or(0) == 0 {
                return Ok(());
            }
            record.detached = true;
            lock.record(record)?;
        }
    }
}

/// Kills all hosts of a lab and removes everything that the lab created. Continues after an error, and returns the
/// first one.
fn clear(record: &Record) -> anyhow::Result<()> {
    let mut first = Ok(());
    for number in 1..=record.options.hosts {
        let group = Group::new(&record.options.name, &host_name(number));
        let ended = kill_host(&HostDir::new(&record.folder, number), &group);
        first = first.and(ended.with_context(|| host_name(number)));
    }
    first.and(remove_dir(&record.folder))
}

/// Kills a host, using the PID records in its directory.
pub(crate) fn kill_host(dir: &HostDir, group: &Group) -> anyhow::Result<()> {
    // With cgroup v1, a frozen process cannot be killed. This fails if the host has no cgroups yet.
    let _ = cgroup::set_frozen(group, false);
    // A process that is blocked on a stalled disk cannot be killed either.
    if let Ok(init) = read_json::<PidRecord>(&dir.init())
        && init.is_alive()
        && dir.image().exists()
    {
        let _ = call("fsfreeze", &["--unfreeze", &format!("/proc/{}/root{DATA_DISK}", init.pid)]);
    }
    for file in [dir.init(), dir.launcher()] {
        if let Ok(record) = read_json::<PidRecord>(&file) {
            record.kill()?;
        }
    }
    cgroup::remove(group)
}

fn remove_dir(dir: &Path) -> anyhow::Result<()> {
    // The kernel may still be removing the mounts of a killed host.
    eventually(Duration::from_secs(20), &format!("{} is removed", dir.display()), || {
        match std::fs::remove_dir_all(dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.to_string()),
            Ok(()) | Err(_) => Ok(()),
        }
    })
}
