//! Forms the cluster that all cases share, and runs Pebble as its CA.
//!
//! Pebble keeps its defaults: it rejects 5 % of the nonces, and validates three times. For Pebble, every name resolves
//! to one address, whose connections are distributed round-robin across the nodes.

use anyhow::{Context, ensure};
use jaco_lab::{Capability, Host, JacodOptions, Lab, LabOptions, Process, Project, Shared, need};
use serde_json::{Value, json};

use crate::support::cluster::Cluster;
use crate::support::hosts::{project, shell, upgrade_engine, within};
use crate::support::workload::apply;

pub(crate) const NODES: [usize; 3] = [1, 2, 3];
const SHARED_ADDRESS: &str = "198.51.100.1";

pub(crate) fn options() -> JacodOptions {
    crate::support::cluster::options().with_own_clock()
}

pub(crate) struct Fixture {
    pub(crate) ca: Option<Process>,
    _dns: Process,
    pub(crate) lab: Lab,
}

impl Shared for Fixture {
    fn start() -> anyhow::Result<Self> {
        need(&[Capability::Docker, Capability::Busybox, Capability::Faketime])?;
        let lab = Lab::start(LabOptions { hosts: 4, ..LabOptions::default() })?;
        lab.build_web_image()?;
        upgrade_engine(lab.host(2))?;
        let names = "echo 'hosts: files' >>/etc/nsswitch.conf; sed -i '/^hosts:.*dns/d' /etc/nsswitch.conf";
        lab.each(|host| {
            shell(
                host,
                &format!("{names}; echo 127.0.0.1 shop.test killed.test quiet.test gone.test away.test >>/etc/hosts"),
            )
            .map(drop)
        })?;
        Cluster::form_with(&lab, 3, &options())?;
        let (outside, address) = (lab.host(4), lab.host(4).address());
        let request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -addext \
             basicConstraints=CA:FALSE -keyout /run/key -out /run/tls";
        shell(
            outside,
            &format!("{request} -addext subjectAltName=IP:{address}; ip route add {SHARED_ADDRESS} dev eth0"),
        )?;
        let config = json!({"listenAddress": ":14000", "managementListenAddress": ":15000", "certificate": "/run/tls", "privateKey": "/run/key", "httpPort": 80});
        std::fs::write(outside.path("/run/pebble.json")?, json!({"pebble": config}).to_string())?;
        std::fs::copy(outside.path("/run/tls")?, lab.host(2).path("/run/tls")?)?;
        lab.host(2).jaco_json(&[
            "cluster",
            "set",
            &format!("acme_ca=https://{address}:14000/dir"),
            "acme_ca_root=/run/tls",
        ])?;
        let dns = outside.spawn(&["pebble-challtestsrv", "-defaultIPv6=", "-defaultIPv4", SHARED_ADDRESS])?;
        let mut fixture = Fixture { ca: None, _dns: dns, lab };
        fixture.clear()?;
        fixture.deploy("shop", "domain: shop.test")?;
        // Any case may run first, and none expects an order to be in progress.
        fixture.check_certificate(&NODES, "shop.test")?;
        Ok(fixture)
    }

    fn diagnostics(&self) -> String {
        let of_node = |host: &Host| {
            let log = host.jacod().logs();
            // Failed handshakes push these lines out of the log tail.
            let issuer = Vec::from_iter(log.lines().filter(|line| line.contains("jaco_certificates"))).join("\n");
            format!("{}\nIts issuer logged:\n{issuer}\n", host.jacod().log_tail(8))
        };
        self.nodes().map(of_node).concat()
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        for host in self.nodes().iter().filter(|host| !host.jacod().is_running()) {
            host.start_jacod(&options())?;
        }
        if self.ca.is_none() {
            self.start_ca()?;
        }
        self.route_ca_to(&NODES)?;
        within(30, "all nodes are ready", || {
            let status = crate::support::cluster::cluster_status(self.lab.host(1))?;
            ensure!(crate::support::cluster::nodes(&status).iter().all(|node| node["status"] == "ready"), "{status}");
            self.jaco(&["cluster", "set", "acme_enabled=true"]).map(drop)
        })
    }
}

impl Fixture {
    pub(crate) fn nodes(&self) -> [&Host; 3] {
        NODES.map(|number| self.lab.host(number))
    }

    pub(crate) fn cluster(&self) -> Cluster<'_> {
        Cluster { lab: &self.lab, init_output: Value::Null }
    }

    pub(crate) fn jaco(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        self.lab.host(1).jaco_json(arguments)
    }

    /// Runs a script on the host that runs the CA and the clients.
    pub(crate) fn outside(&self, script: &str) -> anyhow::Result<String> {
        shell(self.lab.host(4), script)
    }

    /// Starts the CA. Each start creates a new root certificate, which is added to those that the clients trust.
    pub(crate) fn start_ca(&mut self) -> anyhow::Result<()> {
        let command = "env -i PEBBLE_VA_NOSLEEP=1 /usr/bin/pebble -config /run/pebble.json -dnsserver 127.0.0.1:8053";
        self.ca = Some(self.lab.host(4).spawn(&Vec::from_iter(command.split(' ')))?);
        within(20, "the CA answers", || {
            self.outside("curl -fks --noproxy '*' https://127.0.0.1:15000/roots/0 >>/run/roots").map(drop)
        })
    }

    /// Returns how often this text occurs in the CA's log.
    pub(crate) fn count_in_ca_log(&self, text: &str) -> usize {
        self.ca.as_ref().map_or(0, |ca| ca.output().matches(text).count())
    }

    /// Distributes the CA's connections round-robin across these hosts. If the list is empty, the connections hang.
    pub(crate) fn route_ca_to(&self, hosts: &[usize]) -> anyhow::Result<()> {
        let targets: Vec<_> = hosts
            .iter()
            .enumerate()
            .map(|(index, host)| format!("{index}: {}", self.lab.host(*host).address()))
            .collect();
        let verdict = match targets.len() {
            0 => "drop".to_owned(),
            count => format!("dnat to numgen inc mod {count} map {{ {} }}", targets.join(", ")),
        };
        let chain = "add table ca; add chain ca out { type nat hook output priority -100; }; flush chain ca out";
        self.outside(&format!("nft '{chain}; add rule ca out ip daddr {SHARED_ADDRESS} {verdict}'")).map(drop)
    }

    /// Returns a project with one web server, whose route has these keys.
    pub(crate) fn site(name: &str, keys: &str) -> anyhow::Result<Project> {
        project(
            name,
            &format!("routes: [{{service: web, port: 8080, {keys}}}]"),
            "services: {web: {$, deploy: {mode: global}}}",
        )
    }

    pub(crate) fn deploy(&self, name: &str, keys: &str) -> anyhow::Result<()> {
        apply(self.lab.host(1), &Fixture::site(name, keys)?).map(drop)
    }

    /// Waits until a curl request to this host prints `text`.
    pub(crate) fn wait_for_response(&self, host: &Host, arguments: &str, text: &str) -> anyhow::Result<()> {
        within(60, arguments, || {
            let response = self.outside(&format!(
                "curl -isS -m 5 --noproxy '*' --cacert /run/roots --connect-to ::{}: {arguments}",
                host.address()
            ))?;
            ensure!(response.contains(text), "{}: {response}", host.name());
            Ok(())
        })
    }

    /// Waits until `jaco status` shows this result for a domain's certificate, and returns the certificate's entry.
    pub(crate) fn result(&self, host: &Host, domain: &str, result: &str) -> anyhow::Result<Value> {
        within(60, result, || {
            let all = host.jaco_json(&["status"])?["certs"].take();
            let found = all
                .as_array()
                .into_iter()
                .flatten()
                .find(|row| row["domain"] == domain && row["last_result"] == result);
            found.cloned().with_context(|| all.to_string())
        })
    }

    /// Returns the output of `openssl s_client` with these extra arguments.
    pub(crate) fn handshake(&self, host: &Host, domain: &str, extra_args: &str) -> anyhow::Result<String> {
        let client = format!("openssl s_client -ign_eof -connect {}:443 -servername {domain}", host.address());
        self.outside(&format!(r"printf 'GET / HTTP/1.0\r\n\r\n' | {client} {extra_args}"))
    }

    /// Checks that these hosts all serve the domain with the same trusted certificate.
    pub(crate) fn check_certificate(&self, hosts: &[usize], domain: &str) -> anyhow::Result<()> {
        let mut serials = Vec::new();
        for host in self.cluster().hosts(hosts) {
            self.wait_for_response(host, &format!("https://{domain}"), "hello from jaco")?;
            serials.push(self.handshake(host, domain, "| openssl x509 -noout -serial")?);
        }
        serials.dedup();
        ensure!(serials.len() == 1, "{serials:?}");
        Ok(())
    }
}
