//! Breaks daemons, firewall rules, links, Docker and hosts, and then checks the connectivity matrix.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{announce, pause, repeats, seed, setting, skip};

use super::fixture::Fixture;
use super::wire::{connect, transfer};
use super::{dns, matrix};
use crate::support::cluster::{cluster_status, options, wait_for_condition};
use crate::support::hosts::{engine_version, has_newest_engine, shell, upgrade_engine, within};

/// Returns the names, IDs and addresses of the cluster's containers.
fn identities(fixture: &Fixture) -> anyhow::Result<Vec<(String, String, Ipv4Addr)>> {
    let ours = fixture.containers()?.into_iter().filter(|container| container.service.is_some());
    Ok(ours.map(|container| (container.name.clone(), container.id.clone(), container.address())).collect())
}

pub(crate) fn the_hosts_have_the_oldest_and_the_newest_engine(fixture: &mut Fixture) -> anyhow::Result<()> {
    if !has_newest_engine() {
        return Err(skip("Debian sid had no engine for .ci/install, so every suite runs on this machine's alone"));
    }
    let version = engine_version(fixture.host(2))?;
    let major: u32 = version.split('.').next().unwrap_or_default().parse()?;
    // This version started to drop traffic between bridges.
    ensure!(major >= 28, "host2 has engine {version}");
    let oldest = engine_version(fixture.host(1))?;
    if !oldest.starts_with("20.10.") {
        return Err(skip(format!(
            "the oldest engine here is {oldest}; Debian 12 has 20.10, the oldest that is supported"
        )));
    }
    Ok(())
}

pub(crate) fn a_stopped_daemon_leaves_its_containers_isolated(fixture: &mut Fixture) -> anyhow::Result<()> {
    let host = fixture.host(1);
    let is_userspace = host.path("/sys/class/net/jaco0/tun_flags")?.exists();
    host.jacod().stop()?;
    matrix::check_addresses(fixture, is_userspace.then_some(1))?;
    host.start_jacod(&options())?;
    matrix::check_all(fixture)
}

/// The interruption is printed but has no limit here, because these binaries are not optimized. `make bench` checks it
/// against its target.
pub(crate) fn a_restart_of_the_daemon_breaks_no_connection(fixture: &mut Fixture) -> anyhow::Result<()> {
    let [from, to] = fixture.named(["shop-web-host1", "shop-web-host2"])?;
    let mut connection = connect(&from, &to)?;
    for is_killed in [false, true] {
        if is_killed {
            to.host.jacod().kill9()?
        } else {
            to.host.jacod().stop().map(drop)?
        }
        let ended = Instant::now();
        let daemon = to.host.spawn_jacod(&options())?;
        transfer(&mut connection, b"still there")?;
        announce(&format!("the connection goes on after {:.2?}", ended.elapsed()));
        daemon.wait_until_up(Duration::from_secs(30))?;
    }
    matrix::check_all(fixture)
}

/// Reproduces the result of a race: a container that was created for the subnet that its network had just before.
pub(crate) fn a_container_with_an_address_of_an_earlier_subnet_starts(fixture: &mut Fixture) -> anyhow::Result<()> {
    let script = r#"
        network=jaco_blog__default container=blog-web-$(hostname)
        docker network inspect $network | jq '.[0] | {Name, Driver, IPAM, Labels, Options}' >/run/network.json
        docker stop --time 0 $container
        docker network disconnect $network $container
        docker network rm $network
        docker network create --subnet 10.9.9.0/24 $network
        docker network connect --ip 10.9.9.38 $network $container
        docker network rm $network
        curl -fsS --unix-socket /var/run/docker.sock --json @/run/network.json http://engine/networks/create
        if docker start $container; then exit 1; fi"#;
    // These hosts run the oldest and the newest Docker version.
    for host in [1, 2].map(|number| fixture.host(number)) {
        host.jacod().stop()?;
        shell(host, script)?;
        host.start_jacod(&options())?;
        fixture.wait_ready()?;
    }
    Ok(())
}

pub(crate) fn rules_and_device_come_back_when_they_are_deleted(fixture: &mut Fixture) -> anyhow::Result<()> {
    let repairs = || {
        anyhow::Ok(
            fixture
                .host(1)
                .jaco_json(&["audit", "--type", "isolation_ruleset_reconciled"])?
                .as_array()
                .map_or(0, Vec::len),
        )
    };
    ensure!(repairs()? == 0, "a repair without any damage");
    shell(fixture.host(1), "nft delete table inet jaco; ip link delete jaco0")?;
    shell(
        fixture.host(2),
        "iptables -F DOCKER-USER; iptables -t raw -D PREROUTING -i jaco0 -j ACCEPT; ip route flush proto 74",
    )?;
    shell(fixture.host(3), "nft insert rule inet jaco forward accept")?;
    within(5, "both repairs are in the audit log", || {
        repairs().and_then(|count| (count == 2).then_some(()).ok_or(anyhow::anyhow!("{count}")))
    })?;
    matrix::check_all(fixture)
}

pub(crate) fn a_node_without_its_table_starts_nothing_and_recovers(fixture: &mut Fixture) -> anyhow::Result<()> {
    let host = fixture.host(2);
    // No other process can change a table while its owner is running.
    let script = "(echo 'delete table inet jaco; add table inet jaco { flags owner; }'; \
         until [ -e /run/free ]; do sleep 0.1; done) | nft -i";
    let _owner = host.spawn(&["sh", "-c", script])?;
    let held = wait_for_condition(fixture.host(1), 2, "isolation", true).and_then(|_| {
        // Each node responds from its own copy of the cluster state, and this node may lag behind host 1.
        within(15, "the node shows its state", || {
            let status = cluster_status(host)?;
            ensure!(status.to_string().contains("isolation_unavailable"), "{status}");
            Ok(())
        })?;
        host.docker(&["kill", "blog-web-host2"])?;
        within(15, "the replica waits", || {
            shell(host, "jaco -o json get replica blog-web-host2 | grep isolation_unavailable")
        })?;
        ensure!(fixture.named(["shop-web-host2"]).is_ok() && fixture.named(["blog-web-host2"]).is_err());
        Ok(())
    });
    shell(host, "touch /run/free")?;
    held.and_then(|()| matrix::check_all(fixture))
}

/// The other node replaces its subnets while their containers keep running.
pub(crate) fn a_route_of_one_host_takes_its_addresses_out_of_use(fixture: &mut Fixture) -> anyhow::Result<()> {
    let ids = || anyhow::Ok(identities(fixture)?.into_iter().map(|(_, id, _)| id).collect::<Vec<_>>());
    let before = ids()?;
    // A manually attached container must not block the replacement.
    let [web] = fixture.named(["shop-web-host1"])?;
    let network = web.addresses.keys().next().context("no network")?;
    web.host.docker(&["run", "--detach", "--name", "guest", "--network", network, jaco_lab::WEB_IMAGE])?;
    for (number, web) in fixture.named(["shop-web-host1", "shop-web-host2"])?.iter().enumerate() {
        let [a, b, c, _] = web.address().octets();
        fixture.host(3).docker(&[
            "network",
            "create",
            "--subnet",
            &format!("{a}.{b}.{c}.0/24"),
            &format!("foreign{number}"),
        ])?;
        within(30, "the block is out of use", || {
            let addresses = shell(web.host, "ip -brief address")?;
            ensure!(!addresses.contains(&format!("{a}.{b}.{c}.")), "{addresses}");
            Ok(())
        })?;
    }
    web.host.docker(&["rm", "--force", "guest"])?;
    within(20, "every container has its networks again", || {
        let addresses: usize = fixture.containers()?.iter().map(|container| container.addresses.len()).sum();
        ensure!(addresses == 18, "{addresses} addresses");
        Ok(())
    })?;
    matrix::check_all(fixture)?;
    ensure!(ids()? == before, "containers were replaced");
    fixture.host(3).docker(&["network", "rm", "foreign0", "foreign1"]).map(drop)
}

pub(crate) fn a_pulled_cable_leaves_no_stale_dns_record(fixture: &mut Fixture) -> anyhow::Result<()> {
    let length = Duration::from_secs(repeats(12, 30));
    for round in 0..setting("JACO_SOAK_PULLS", repeats(1, 50))? {
        let host = fixture.host((seed() + round) as usize % 3 + 1);
        let all = fixture.containers()?;
        let others: Vec<_> = all.iter().filter(|container| container.host.number() != host.number()).cloned().collect();
        let [isolated] = fixture.named([&format!("shop-web-{}", host.name())])?;
        let pulled = Instant::now();
        fixture.lab.network().isolate(host)?;
        within(length.as_secs(), "the others name none of its replicas", || dns::check_records(&others))?;
        while pulled.elapsed() < length {
            pause();
        }
        isolated.fetch("api")?;
        fixture.lab.network().heal()?;
        let healed = Instant::now();
        within(30, "all names are back", || {
            dns::check_records(&all)
                .or_else(|_| fixture.wait_ready().and_then(|()| dns::check_records(&fixture.containers()?)))
        })?;
        announce(&format!("{} is back: all names are checked after {:.1?}", host.name(), healed.elapsed()));
        matrix::check_all(fixture)?;
    }
    Ok(())
}

pub(crate) fn engines_restart_and_are_upgraded(fixture: &mut Fixture) -> anyhow::Result<()> {
    let before = identities(fixture)?;
    fixture.lab.each(|host| {
        if host.number() == 3 { upgrade_engine(host) } else { host.stop_docker().and_then(|()| host.start_docker()) }
    })?;
    matrix::check_all(fixture)?;
    ensure!(identities(fixture)? == before, "containers or addresses have changed");
    Ok(())
}

/// Another process first occupies the DNS port, and then the mesh port.
pub(crate) fn a_host_reboots(fixture: &mut Fixture) -> anyhow::Result<()> {
    let host = fixture.host(2);
    host.kill()?;
    host.boot()?;
    let [dns, mesh] = host.inside(|| [653, 51820].map(|port| UdpSocket::bind(("0.0.0.0", port))))?;
    host.start_jacod(&options())?;
    wait_for_condition(fixture.host(1), 2, "isolation", true)?;
    ensure!(
        host.docker(&["ps", "--quiet", "--filter", "label=jaco.service"])?.is_empty(),
        "a container runs before the table"
    );
    drop(dns?);
    wait_for_condition(fixture.host(1), 2, "mesh", true)?;
    within(20, "the status names the fault", || {
        shell(fixture.host(1), "jaco -o json status shop | grep 'failing on.*host2'")
    })?;
    drop(mesh?);
    matrix::check_all(fixture)
}

/// Host 3 gets the same policy manually, because with iptables-legacy, ufw needs kernel modules that some test machines
/// lack.
pub(crate) fn ufw_is_switched_on(fixture: &mut Fixture) -> anyhow::Result<()> {
    let ufw = "sed -i '/^IPT_SYSCTL/d' /etc/default/ufw; ufw logging off
        ufw allow 7000:7001/tcp; ufw allow 51820/udp; ufw --force enable";
    let by_hand = "for match in '-i lo' '-i eth0' '-m conntrack --ctstate ESTABLISHED'; \
         do iptables -w -A INPUT $match -j ACCEPT; done
        iptables -w -P INPUT DROP";
    fixture.lab.each(|host| {
        shell(host, if host.number() == 3 { by_hand } else { ufw })?;
        shell(host, "iptables -w -S INPUT | grep 'INPUT DROP'").map(drop)
    })?;
    matrix::check_all(fixture)
}
