//! Runs the launcher, which creates a host's namespaces, connects the host to the switch, and runs its init.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use nix::sched::{CloneFlags, unshare};

use super::{StartResult, send_result};
use crate::host::read_start_result;
use crate::namespace::{call, inside_network, ip, set_net_sysctls};
use crate::options::DataDisk;
use crate::process::PidRecord;
use crate::state::{HostDir, HostSpec, SWITCH, hardware_address, host_address, read_json, switch_address, write_json};
use crate::{cgroup, eventually};

/// Boots the host with this directory, and returns when its init has exited.
///
/// # Errors
/// Fails if the host cannot be booted. The reason is also written to standard output.
pub fn launch(dir: &Path) -> anyhow::Result<()> {
    let dir = HostDir::at(dir);
    let result = boot(&dir);
    if let Err(error) = &result {
        send_result(&StartResult::Failed(format!("{error:#}")));
    }
    result
}

fn boot(dir: &HostDir) -> anyhow::Result<()> {
    nix::unistd::setsid().context("cannot create a session")?;
    let spec: HostSpec = read_json(&dir.spec())?;
    let group = spec.group();
    // Join first, so that a cleanup finds this process in the host's cgroups.
    cgroup::join_root(&group)?;
    let own = PidRecord::of(std::process::id())?;
    write_json(&dir.launcher(), &own)?;
    prepare_disk(&spec, dir)?;
    // The init creates the mount namespace, because this process still needs the machine's /proc.
    let kinds =
        CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWCGROUP;
    unshare(kinds).context("cannot create the host's namespaces")?;
    cgroup::join(&group)?;
    connect_to_switch(&spec, own)?;
    // The PID namespace comes last: the next child becomes its PID 1, and from here on the kernel rejects new threads.
    unshare(CloneFlags::CLONE_NEWPID).context("cannot create the host's PID namespace")?;
    let mut init = Command::new(std::env::current_exe()?)
        .arg("init")
        .arg(dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start the host's init")?;
    write_json(&dir.init(), &PidRecord::of(init.id())?)?;
    // The init may be ready first, but the host counts as running only once that record exists.
    send_result(&read_start_result(init.stdout.take().context("no standard output")?)?);
    init.wait()?;
    Ok(())
}

/// Creates the image of a new data disk. If the image exists, waits until the kernel has released it from the killed
/// host, because mounting one image twice would corrupt it.
fn prepare_disk(spec: &HostSpec, dir: &HostDir) -> anyhow::Result<()> {
    let (DataDisk::Ext4 { mib } | DataDisk::WithEngine { mib }) = spec.data_disk else { return Ok(()) };
    let image = dir.image();
    let path = image.display().to_string();
    if image.exists() {
        return eventually(Duration::from_secs(20), &format!("{path} is free"), || match loop_device_of(&image) {
            None => Ok(()),
            Some(device) => Err(format!("in use by {}", device.display())),
        });
    }
    std::fs::File::create(&image).and_then(|file| file.set_len(u64::from(mib) << 20)).with_context(|| path.clone())?;
    call("mkfs.ext4", &["-q", "-F", "-m", "0", &path]).map(|_| ())
}

/// Returns the loop device that is backed by this file.
fn loop_device_of(image: &Path) -> Option<PathBuf> {
    let devices = std::fs::read_dir("/sys/block").ok()?;
    devices.flatten().map(|entry| entry.path()).find(|device| {
        let backing = std::fs::read_to_string(device.join("loop/backing_file")).unwrap_or_default();
        Path::new(backing.trim_end()) == image
    })
}

/// Connects the host to the switch. Every host has static ARP entries for all others. Without them, a link that is cut
/// in one direction would soon fail in both, because the ARP replies would be lost.
fn connect_to_switch(spec: &HostSpec, own: PidRecord) -> anyhow::Result<()> {
    let (name, number, subnet) = (spec.name(), spec.number, spec.subnet);
    inside_network(spec.keeper, || {
        ip(&format!(
            "link add {name} type veth peer name eth0 address {} netns {}\n\
             link set {name} master br0\nlink set {name} up\n",
            hardware_address(subnet, number),
            own.pid
        ))
    })??;
    let (address, gateway): (Ipv4Addr, Ipv4Addr) = (host_address(subnet, number), switch_address(subnet));
    let mut lines = format!(
        "link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up\nroute add default via {gateway}\n"
    );
    let others = (1..=spec.hosts).filter(|other| *other != number).chain([SWITCH]);
    for other in others {
        let hardware = hardware_address(subnet, other);
        // The link is already up. If the other host has sent a packet since then, the kernel has created an entry in
        // order to reply.
        let address = host_address(subnet, other);
        lines += &format!("neighbour replace {address} lladdr {hardware} nud permanent dev eth0\n");
    }
    ip(&lines)?;
    set_net_sysctls(&[
        ("ipv4/ip_forward", "1"),
        // Otherwise, clients that open a connection per request would exhaust the ephemeral ports.
        ("ipv4/tcp_tw_reuse", "1"),
        // A lower range could give a client a port that a server binds later.
        ("ipv4/ip_local_port_range", "32768 65535"),
    ]);
    Ok(())
}
