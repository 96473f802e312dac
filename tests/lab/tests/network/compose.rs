//! Tests the kinds of networks that a compose file can declare.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Traffic, announce, get, repeats};

use super::dns::look_up;
use super::fixture::Fixture;
use super::serving::{route, wait_for_all_ingresses};
use crate::support::cluster::expect_error;
use crate::support::hosts::{project, shell, within};

pub(crate) fn an_external_network_joins_two_deployments(fixture: &mut Fixture) -> anyhow::Result<()> {
    let compose =
        "services: {web: {$, networks: [default, common]}}\nnetworks: {common: {external: true, name: proxy}}";
    let on = |host| format!("services: [{{name: web, placement: hosts, hosts: [{host}]}}]");
    let host = fixture.host(3);
    expect_error(host, &["apply", &project("one", "", compose)?.jaco()], 3, &["unknown_network"])?;
    host.jaco_json(&["network", "create", "proxy"])?;
    fixture.deploy("one", &on("host1"), compose)?;
    fixture.deploy("two", &on("host2"), compose)?;
    let [one, two] = fixture.named(["one-web-0", "two-web-0"])?;
    for (name, responder) in [("web.two", &two), ("web", &one)] {
        ensure!(one.fetch(name)?.starts_with(&responder.id[..12]), "{name}");
    }
    let network = host.jaco_json(&["network", "inspect", "proxy"])?;
    ensure!(network["subnets"][1]["replicas"]["two-web-0"] == two.addresses["jaco__proxy"].to_string(), "{network}");
    expect_error(host, &["network", "remove", "proxy"], 7, &["name_conflict"])?;
    for arguments in [["delete", "one", "--wait"], ["delete", "two", "--wait"], ["network", "remove", "proxy"]] {
        host.jaco_json(&arguments)?;
    }
    Ok(())
}

pub(crate) fn a_fixed_subnet_is_on_one_node_and_served_by_all(fixture: &mut Fixture) -> anyhow::Result<()> {
    let compose = "
services:
  web: {$, deploy: {replicas: 2}}
  db: {$, networks: {default: {ipv4_address: 172.28.0.10}}}
networks: {default: {ipam: {config: [{subnet: 172.28.0.0/24, gateway: 172.28.0.254}]}}}";
    fixture.deploy("fixed", &route("fixed", "web"), compose)?;
    wait_for_all_ingresses(fixture, "fixed")?;
    let [db, webs @ ..] = fixture.named(["fixed-db-0", "fixed-web-0", "fixed-web-1"])?;
    for web in webs {
        ensure!(web.host.number() == db.host.number() && look_up(&web, "db")?.1 == [Ipv4Addr::new(172, 28, 0, 10)]);
        web.fetch("db")?;
    }
    super::matrix::check_addresses(fixture, None)?;
    // The first prefix is the subnet above, and the second is the subnet of docker0.
    for taken in ["172.28.", "172.17."] {
        expect_error(
            fixture.host(1),
            &["apply", &project("second", "", &compose.replace("172.28.", taken))?.jaco()],
            7,
            &["name_conflict"],
        )?;
    }
    Ok(())
}

pub(crate) fn network_modes_work(fixture: &mut Fixture) -> anyhow::Result<()> {
    let compose = "
services:
  web: {$, deploy: {mode: global}}
  side: {$, deploy: {mode: global}, network_mode: 'service:web', command: sleep 1000, stop_signal: SIGKILL}
  alone: {$, network_mode: none}
  node: {$, network_mode: host}";
    fixture.deploy("modes", "", compose)?;
    let [alone, node, sides @ ..] =
        fixture.named(["modes-alone-0", "modes-node-0", "modes-side-host1", "modes-side-host2"])?;
    ensure!(alone.addresses.is_empty());
    ensure!(fixture.lab.network().inside(|| get((node.host.address(), 8080).into(), "any", "/"))??.status == 200);
    sides.iter().try_for_each(|side| side.fetch("127.0.0.1").and(side.fetch("host3.web")).map(drop))
}

/// Each container is attached to five networks. `make soak` creates 200 networks.
pub(crate) fn many_networks_are_created_and_deleted_beside_a_busy_one(fixture: &mut Fixture) -> anyhow::Result<()> {
    let network_count = repeats(30, 200);
    let [client, server] = fixture.named(["blog-web-host1", "blog-web-host2"])?;
    let traffic = client.inside(|| Ok(Traffic::start(1, (server.address(), 8080).into(), "any", "/")))?;
    let names: Vec<String> = (0..network_count).map(|number| format!("n{number}")).collect();
    let services: String =
        names.chunks(5).map(|own| format!("  {}: {{$, networks: [{}]}}\n", own[0], own.join(", "))).collect();
    let many = project("many", "", &format!("services:\n{services}networks: {{{}}}", names.join(", ")))?;
    let began = Instant::now();
    fixture.host(1).jaco_within(Duration::from_secs(600), &["apply", &many.jaco(), "--wait"])?.ok()?;
    announce(&format!("{network_count} scopes after {:.1?}", began.elapsed()));
    traffic.stop_and_check()?;
    let [first] = fixture.named(["many-n0-0"])?;
    ensure!(first.fetch("n0").is_ok() && look_up(&first, "n5")?.1.is_empty());
    fixture.host(1).jaco_json(&["delete", "many"])?;
    within(network_count * 2, "bridges, subnets and blocks are freed", || {
        let list = fixture.host(1).jaco_json(&["network", "list"])?;
        ensure!(list["networks"].as_array().map(Vec::len) == Some(3) && list["used_blocks"] == 3, "{list}");
        fixture.lab.each(|host| shell(host, "[ $(ip -brief link | grep -c ^jaco-) = 3 ]").map(drop))
    })
}
