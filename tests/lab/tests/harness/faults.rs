//! Tests hosts that crash or hang.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{WEB_IMAGE, eventually};

use super::Rig;

/// The kill terminates everything on the host without sending a packet. Written files persist across a boot.
pub(crate) fn a_killed_host_is_dead_at_once_and_keeps_its_disks(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab()?;
    let (host, other) = (lab.host(2), lab.host(1));
    lab.build_web_image()?;
    host.docker(&["run", "--detach", "--name", "kept", "--network", "host", WEB_IMAGE])?;
    host.run(&["sh", "-ec", "echo kept >/var/lib/jaco/file; echo kept >/etc/jaco/file; echo gone >/run/file"])?.ok()?;
    let mut process = host.spawn(&["sleep", "9873"])?;
    let outside = process.pid()?;
    let address = (host.address(), 8080).into();
    let mut stream = eventually(Duration::from_secs(10), "the container listens", || {
        let connect = || TcpStream::connect_timeout(&address, Duration::from_secs(1));
        other.inside(connect).map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    })?;

    let begin = Instant::now();
    host.kill()?;
    let took = begin.elapsed();
    ensure!(took < Duration::from_secs(3), "the kill took {took:?}");
    ensure!(!std::path::Path::new(&format!("/proc/{outside}")).exists(), "a program outlived its host");
    ensure!(!host.is_running() && !process.is_running());
    ensure!(host.run(&["true"]).is_err(), "a dead host runs a command");
    stream.set_read_timeout(Some(Duration::from_millis(300)))?;
    let error = stream.read(&mut [0]).err().context("the dead host closed its connection")?;
    ensure!(error.kind() == std::io::ErrorKind::WouldBlock, "the dead host reset its connection: {error}");

    host.boot()?;
    ensure!(host.run(&["cat", "/var/lib/jaco/file", "/etc/jaco/file"])?.ok()? == "kept\nkept\n");
    ensure!(host.run(&["cat", "/run/file"])?.status != 0, "/run survived a boot");
    ensure!(host.docker(&["ps", "--all", "--format", "{{.Names}}"])? == "kept");
    // The rebooted host does not know the old connection, so it resets it.
    let _ = stream.write_all(b"GET / HTTP/1.0\r\n\r\n");
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    let error = stream.read(&mut [0]).err().context("an answer on a dead connection")?;
    ensure!(error.kind() == std::io::ErrorKind::ConnectionReset, "{error}");

    host.kill()?;
    host.wipe_disk()?;
    host.boot()?;
    ensure!(host.run(&["ls", "-A", "/var/lib/jaco", "/etc/jaco"])?.ok()? == "/etc/jaco:\n\n/var/lib/jaco:\n");
    ensure!(host.docker(&["ps", "--all", "--quiet"])?.is_empty(), "containers survived the loss of the disk");
    Ok(())
}

/// A host counts as running only once its launcher has recorded the init's PID, so a boot must wait for that. Here the
/// launcher blocks on a FIFO in place of the record's temporary file, and then fails to rename it.
pub(crate) fn a_boot_waits_for_a_slow_launcher(rig: &mut Rig) -> anyhow::Result<()> {
    let host = rig.lab()?.host(2);
    host.kill()?;
    let (fifo, moved) = (host.dir().join("init.new"), host.dir().join("init.fifo"));
    ensure!(std::process::Command::new("mkfifo").arg(&fifo).status()?.success());
    let log = host.log_dir().join("dockerd.log");
    std::fs::remove_file(&log)?;
    let booted = std::thread::scope(|scope| {
        let boot = scope.spawn(|| host.boot());
        // The init is ready long before its Docker daemon has logged anything.
        let started = eventually(Duration::from_secs(20), "Docker has started", || match std::fs::read(&log) {
            Ok(text) if !text.is_empty() => Ok(()),
            other => Err(format!("{other:?}")),
        });
        std::fs::rename(&fifo, &moved)?;
        std::fs::read(&moved)?;
        started?;
        boot.join().ok().context("the boot panicked")
    })?;
    let error = booted.err().context("the boot returned before the host counted as running")?;
    ensure!(format!("{error:#}").contains("init.json"), "{error:#}");
    rig.down()
}

/// The processes of a frozen host are suspended, and resume after a thaw. A frozen host cannot start processes, but can
/// be killed.
pub(crate) fn a_frozen_host_suspends_its_processes(rig: &mut Rig) -> anyhow::Result<()> {
    let host = rig.lab()?.host(1);
    let count = || host.path("/run/count").and_then(|path| Ok(std::fs::metadata(path)?.len()));
    let _counter = host.spawn(&["sh", "-c", "while echo -n x >>/run/count; do sleep 0.01; done"])?;
    let grows = |from: u64| {
        eventually(Duration::from_secs(5), "the counter goes on", || match count() {
            Ok(now) if now > from => Ok(now),
            other => Err(format!("{other:?}")),
        })
    };
    grows(0)?;
    host.freeze()?;
    let frozen = count()?;
    ensure!(host.run(&["true"]).is_err(), "a frozen host runs a command");
    for _ in 0..4 {
        jaco_lab::pause();
    }
    ensure!(count()? == frozen, "a frozen host works");
    host.thaw()?;
    grows(frozen)?;
    host.freeze()?;
    host.kill()?;
    host.boot()
}

pub(crate) fn a_host_can_be_frozen_while_it_spawns_processes(rig: &mut Rig) -> anyhow::Result<()> {
    let host = rig.lab()?.host(1);
    let starter = || host.spawn(&["sh", "-c", "while :; do /bin/true; done"]);
    let _starters = [starter()?, starter()?, starter()?];
    for _ in 0..20 {
        jaco_lab::pause();
        let frozen = host.freeze();
        host.thaw()?;
        frozen?;
    }
    Ok(())
}
