//! Tests that the sockets of the ingress and the resolver stay open while the daemon is upgraded.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use jaco_e2e::{Daemon, Manager, Node, Project, Traffic, eventually, program, web_compose, web_jaco};

use super::{Lab, until_ready};

fn boot_under(manager: &mut Manager, daemon: &mut Daemon, program: &Path) -> anyhow::Result<()> {
    manager.forget();
    let config = daemon.config().display().to_string();
    let (command, spare) = manager.command(program, &["--config", &config])?;
    let booted = daemon.boot_as(command);
    drop(spare);
    booted?;
    manager.wait_for("READY=1", Duration::from_secs(20))
}

pub(crate) fn an_upgrade_refuses_no_connection(lab: &mut Lab) -> anyhow::Result<()> {
    lab.with_node(|node| {
        let jacod = program("jacod");
        node.daemon.stop()?;
        // The daemon may have left its socket file, and the manager needs the path.
        let _ = std::fs::remove_file(node.daemon.socket());
        let mut manager = Manager::new(node.daemon.folder(), &node.daemon.socket())?;
        boot_under(&mut manager, &mut node.daemon, &jacod)?;
        manager.wait_for("FDNAME=dns-tcp", Duration::from_secs(20))?;
        let kept = manager.kept();
        ensure!(
            BTreeSet::from_iter(kept.clone()) == ["dns-tcp", "dns-udp", "ingress-http", "ingress-https"].into(),
            "handed over: {kept:?}"
        );
        let listeners = kept.len();
        upgrades(node, &mut manager, &jacod)?;
        ensure!(manager.kept().len() == listeners, "each start hands over more sockets: {:?}", manager.kept());
        Ok(())
    })
}

fn upgrades(node: &mut Node, manager: &mut Manager, jacod: &Path) -> anyhow::Result<()> {
    until_ready(&node.daemon)?;
    let project = Project::new(&web_jaco("upgrade", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let ids = node.engine.container_ids(&["upgrade-web-0", "upgrade-web-1"])?;
    let traffic = Traffic::start(4, node.daemon.http(), "upgrade.test", "/cgi-bin/show");
    for _ in 0..4 {
        node.daemon.stop()?;
        // The lookup begins while no daemon runs.
        std::thread::scope(|scope| {
            let fetch = scope.spawn(|| {
                node.engine.exec("upgrade-web-0", &["sh", "-c", "touch /tmp/asks; wget -qO- http://web:8080/"])
            });
            eventually(Duration::from_secs(10), "the lookup begins", || {
                node.engine.exec("upgrade-web-0", &["rm", "/tmp/asks"])
            })?;
            boot_under(manager, &mut node.daemon, jacod)?;
            let fetched = fetch.join();
            ensure!(matches!(fetched, Ok(Ok(_))), "a lookup during the upgrade: {fetched:?}");
            Ok(())
        })?;
    }
    until_ready(&node.daemon)?;
    let requests = traffic.end_without_failure()?;
    ensure!(requests > 20, "only {requests} requests were made meanwhile");
    ensure!(node.engine.container_ids(&["upgrade-web-0", "upgrade-web-1"])? == ids);
    node.daemon.cli().run(&["delete", "upgrade", "--wait", "--timeout", "60s"])?;
    Ok(())
}
