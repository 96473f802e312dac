//! Forms the cluster that all cases share, and finds its containers by querying Docker on each host.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use anyhow::{Context, ensure};
use jaco_lab::{Capability, Host, Lab, LabOptions, Shared, WEB_IMAGE, need};
use serde_json::Value;

use super::lan;
use crate::support::cluster::{Cluster, check_error, cluster_status, expect_error, join, nodes, options};
use crate::support::hosts::{project, shell, upgrade_engine, within};
use crate::support::workload::apply;

/// Every service has a replica on each host. The internal network sorts first by name, so Docker would give it the
/// default route. The blog has only IPv4.
const SHOP: &str = "
services:
  web: {$, deploy: {mode: global}, networks: [front]}
  api: {$, deploy: {mode: global}, networks: [back, front]}
  db: {$, deploy: {mode: global}, networks: [back]}
networks: {front: {enable_ipv6: true}, back: {internal: true, enable_ipv6: true}}";
const BLOG: &str = "services: {web: {$, deploy: {mode: global}}}";
const REPLICAS: usize = 12;

pub(crate) struct Fixture {
    pub(crate) lab: Lab,
}

/// A running container.
#[derive(Debug, Clone)]
pub(crate) struct Container<'a> {
    pub(crate) host: &'a Host,
    pub(crate) id: String,
    pub(crate) name: String,
    /// `<service>.<deployment>`, or `None` if the cluster does not manage the container.
    pub(crate) service: Option<String>,
    /// The container's addresses, keyed by Docker network name.
    pub(crate) addresses: BTreeMap<String, Ipv4Addr>,
    pub(crate) ipv6_addresses: BTreeMap<String, Ipv6Addr>,
    pub(crate) resolv_conf: String,
    namespace: String,
}

impl Container<'_> {
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> std::io::Result<T> + Send) -> anyhow::Result<T> {
        self.host.inside_container(&self.namespace, work)?.with_context(|| format!("in {}", self.name))
    }

    /// Returns the container's address in the network that sorts last by name, which has the default route in these
    /// tests.
    pub(crate) fn address(&self) -> Ipv4Addr {
        self.addresses.values().last().copied().unwrap_or(Ipv4Addr::UNSPECIFIED)
    }

    /// Fetches a page, using the container's own resolver library.
    pub(crate) fn fetch(&self, name: &str) -> anyhow::Result<String> {
        self.host.docker(&[
            "exec",
            &self.name,
            "timeout",
            "4",
            "wget",
            "-qO-",
            &format!("http://{name}:8080/cgi-bin/show"),
        ])
    }
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox])?;
        let fixture = Fixture { lab: Lab::start(LabOptions::default())? };
        fixture.form().with_context(|| fixture.diagnostics())?;
        Ok(fixture)
    }

    fn diagnostics(&self) -> String {
        self.lab.hosts().iter().map(|host| host.jacod().log_tail(6) + "\n").collect()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        self.lab.network().heal()?;
        for host in self.lab.hosts().iter().filter(|host| !host.jacod().is_running()) {
            host.start_jacod(&options())?;
        }
        let names = self.host(1).jaco(&["get", "deployments", "--quiet"])?.ok()?;
        for name in names.lines().filter(|name| !["shop", "blog"].contains(name)) {
            self.host(1).jaco_json(&["delete", name, "--wait", "--timeout", "110s"])?;
        }
        self.wait_ready()
    }
}

impl Fixture {
    pub(crate) fn host(&self, number: usize) -> &Host {
        self.lab.host(number)
    }

    fn form(&self) -> anyhow::Result<()> {
        self.lab.build_web_image()?;
        upgrade_engine(self.host(2))?;
        self.host(3).stop_docker()?;
        shell(self.host(3), "nft flush ruleset; ln -sf /usr/sbin/iptables-legacy /etc/alternatives/iptables")?;
        self.host(3).start_docker()?;
        self.lab.each(|host| {
            host.docker(&["run", "--detach", "--restart", "always", "--name", "stranger", WEB_IMAGE])?;
            // Docker sets this policy when it enables forwarding. Host 1 stays open, so that only JACO's table protects
            // it.
            if host.number() > 1 {
                shell(host, "iptables --wait -P FORWARD DROP")?;
            }
            shell(host, "ip route add 10.240.0.0/12 dev eth0")?;
            host.start_jacod(&options()).map(drop)
        })?;
        let init_error =
            expect_error(self.host(1), &["cluster", "init", "--no-systemd-enable"], 3, &["validation_failed"])?;
        shell(self.host(1), "ip route delete 10.240.0.0/12")?;
        let cluster = Cluster::init(&self.lab, &[])?;
        let join_error =
            check_error(&join(self.host(2), self.host(1), &cluster.token(1, &[])?)?, 3, &["validation_failed"])?;
        ensure!(
            [init_error, join_error].iter().all(|error| error["details"]["route"] == "10.240.0.0/12"),
            "the wide route is not named"
        );
        for number in [2, 3] {
            shell(self.host(number), "ip route delete 10.240.0.0/12")?;
            cluster.add(number, 1)?;
        }
        cluster.wait_ready(&[1, 2, 3])?;
        lan::add_addresses(&self.lab)?;
        lan::with_router(&self.lab, || lan::wait_for_default_routes(&self.lab))?;
        self.deploy("shop", "", SHOP)?;
        self.deploy("blog", "", BLOG)?;
        self.wait_ready()
    }

    pub(crate) fn deploy(&self, name: &str, jaco: &str, compose: &str) -> anyhow::Result<()> {
        apply(self.host(1), &project(name, jaco, compose)?).map(drop)
    }

    /// Waits until all nodes are ready and the replicas of the shared deployments are running.
    pub(crate) fn wait_ready(&self) -> anyhow::Result<()> {
        within(60, "the cluster is whole", || {
            let cluster = cluster_status(self.host(1))?;
            ensure!(nodes(&cluster).iter().all(|node| node["status"] == "ready"), "{cluster}");
            let status = self.host(1).jaco_json(&["status"])?;
            let running =
                status["replicas"].as_array().into_iter().flatten().filter(|replica| replica["state"] == "running");
            ensure!(running.count() == REPLICAS, "{status}");
            let containers = self.containers()?.len();
            ensure!(containers == REPLICAS + 3, "{containers} containers run");
            Ok(())
        })
    }

    pub(crate) fn containers(&self) -> anyhow::Result<Vec<Container<'_>>> {
        let mut found = Vec::new();
        for host in self.lab.hosts() {
            let inspected: Vec<Value> = serde_json::from_str(&shell(host, "docker inspect $(docker ps --quiet)")?)?;
            found.extend(inspected.iter().map(|inspected| container(host, inspected)));
        }
        Ok(found)
    }

    pub(crate) fn named<const N: usize>(&self, names: [&str; N]) -> anyhow::Result<[Container<'_>; N]> {
        let all = self.containers()?;
        let found: Vec<_> =
            names.iter().filter_map(|name| all.iter().find(|container| container.name == *name).cloned()).collect();
        found.try_into().ok().with_context(|| format!("not all of {names:?} run"))
    }
}

fn container<'a>(host: &'a Host, inspected: &Value) -> Container<'a> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (labels, settings) = (&inspected["Config"]["Labels"], &inspected["NetworkSettings"]);
    Container {
        host,
        id: text(&inspected["Id"]),
        name: text(&inspected["Name"]).replace('/', ""),
        service: labels["jaco.service"]
            .as_str()
            .map(|service| format!("{service}.{}", text(&labels["jaco.deployment"]))),
        addresses: addresses(settings, "IPAddress"),
        ipv6_addresses: addresses(settings, "GlobalIPv6Address"),
        resolv_conf: text(&inspected["ResolvConfPath"]),
        namespace: text(&settings["SandboxKey"]),
    }
}

fn addresses<T: FromStr>(settings: &Value, key: &str) -> BTreeMap<String, T> {
    let networks = settings["Networks"].as_object().into_iter().flatten();
    networks.filter_map(|(name, network)| Some((name.clone(), network[key].as_str()?.parse().ok()?))).collect()
}
