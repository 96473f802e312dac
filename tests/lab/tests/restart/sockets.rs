//! Tests that the ingress and DNS sockets stay open while the daemon is upgraded.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Project, web_compose, web_jaco};

use super::manager::Manager;
use super::wait_until_ready;
use crate::support::hosts::within;
use crate::support::node::{Node, daemon_options, start_daemon};

fn start_under_manager(manager: &mut Manager, node: &Node) -> anyhow::Result<()> {
    manager.clear_notifications();
    let (options, duplicates) = manager.pass_sockets(daemon_options())?;
    start_daemon(node.host(), &options)?;
    drop(duplicates);
    manager.wait_for("READY=1", Duration::from_secs(20))
}

pub(crate) fn an_upgrade_refuses_no_connection(node: &mut Node) -> anyhow::Result<()> {
    node.host().jacod().stop()?;
    let mut manager = Manager::new(node.host())?;
    start_under_manager(&mut manager, node)?;
    manager.wait_for("FDNAME=dns-tcp", Duration::from_secs(20))?;
    let kept = manager.stored();
    ensure!(
        BTreeSet::from_iter(kept.clone())
            == ["dns-tcp", "dns-udp", "ingress-http", "ingress-https", "sandbox-gateway"].into(),
        "handed over: {kept:?}"
    );
    let listeners = kept.len();
    run_upgrades(node, &mut manager)?;
    ensure!(manager.stored().len() == listeners, "each start hands over more sockets: {:?}", manager.stored());
    Ok(())
}

fn run_upgrades(node: &Node, manager: &mut Manager) -> anyhow::Result<()> {
    wait_until_ready(node)?;
    let project = Project::new(&web_jaco("upgrade", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let ids = node.container_ids(&["upgrade-web-0", "upgrade-web-1"])?;
    let traffic = node.traffic(4, "upgrade.test", "/cgi-bin/show")?;
    for _ in 0..4 {
        node.host().jacod().stop()?;
        // The DNS lookup starts while no daemon is running.
        std::thread::scope(|scope| {
            let fetch = scope
                .spawn(|| node.exec("upgrade-web-0", &["sh", "-c", "touch /tmp/asks; wget -qO- http://web:8080/"]));
            within(10, "the lookup begins", || node.exec("upgrade-web-0", &["rm", "/tmp/asks"]))?;
            start_under_manager(manager, node)?;
            let fetched = fetch.join();
            ensure!(matches!(fetched, Ok(Ok(_))), "a lookup during the upgrade: {fetched:?}");
            Ok(())
        })?;
    }
    wait_until_ready(node)?;
    let requests = traffic.stop_and_check()?;
    ensure!(requests > 20, "only {requests} requests were made meanwhile");
    ensure!(node.container_ids(&["upgrade-web-0", "upgrade-web-1"])? == ids);
    node.run(&["delete", "upgrade", "--wait", "--timeout", "60s"])?;
    Ok(())
}
