//! Runs one trial: deploys the application on a new cluster, injects a fault under load, and monitors the client, the
//! status and the alerts.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use jaco_lab::pooled::{self, Client, PROJECT, Path};
use jaco_lab::{DataDisk, Fault, Host, JacodOptions, Lab, LabOptions, Process, Victim, lab_name};
use serde::Serialize;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::outage::{Outage, STABLE_PERIOD};
use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, until};
use crate::engine_api;
use crate::idle::wait;
use crate::inbox::Inbox;
use crate::swarm::test_cluster::{Side, TestCluster};

const DISK: DataDisk = DataDisk::WithEngine { mib: 1536 };
/// Time from a fault to its repair. The alert for an impaired node has a pending period of one minute.
const FAULT_PERIOD: Duration = Duration::from_secs(90);
/// A trial ends this long after the repair, unless the service recovers earlier.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
const MANAGERS: usize = 3;
const WEBHOOK_PORT: u16 = 9999;

/// The host that the fault is injected into. It always runs Redis, and one replica each of nginx and the application.
/// A JACO manager also holds the floating IP. The application's worker is co-located with the database.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Target {
    pub(super) is_leader: bool,
    pub(super) has_database: bool,
    /// Whether the host is the primary of a replicated volume, rather than the only one with the data.
    pub(super) is_replicated: bool,
    /// Whether the cluster also has two workers. The host is then one of them unless it is the leader, and a database
    /// on another host is on a worker.
    pub(super) has_workers: bool,
}

impl Target {
    pub(super) const ALL: [Target; 4] = [
        Target { is_leader: false, has_database: false, is_replicated: false, has_workers: false },
        Target { is_leader: true, has_database: false, is_replicated: false, has_workers: false },
        Target { is_leader: false, has_database: true, is_replicated: false, has_workers: false },
        Target { is_leader: true, has_database: true, is_replicated: false, has_workers: false },
    ];
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_leader, self.has_workers) {
            (true, _) => "leader",
            (false, true) => "worker",
            (false, false) => "follower",
        })?;
        f.write_str(match (self.is_replicated, self.has_database) {
            (true, _) => " with primary",
            (false, true) => " with database",
            (false, false) => "",
        })
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    pub(super) orders: Outage,
    pub(super) pings: Outage,
    pub(super) failed: usize,
    pub(super) sent: usize,
    pub(super) lost_rows: usize,
    /// Seconds until the status reported the cause, and until an alert did.
    pub(super) status_s: Option<f64>,
    pub(super) alert_s: Option<f64>,
    /// Failed requests per second since the fault, for each path and reason.
    failures: BTreeMap<String, BTreeMap<u64, usize>>,
    /// The titles of all alert notifications.
    alerts: Vec<Value>,
}

/// Creates the disk image that all hosts boot from.
pub(super) fn disk_with_images() -> anyhow::Result<NamedTempFile> {
    let lab = Lab::start(LabOptions { hosts: 1, data_disk: DISK, ..LabOptions::default() })?;
    lab.load_real_images()?;
    lab.host(1).stop_docker()?;
    let disk = NamedTempFile::new()?;
    lab.host(1).save_disk(disk.path()).map(|()| disk)
}

/// A cluster that runs the application.
pub(super) struct Trial {
    site: TestCluster,
    target: Target,
    /// Host numbers.
    victim: usize,
    database: usize,
    _stand_ins: Vec<Process>,
}

impl Trial {
    pub(super) fn prepare(side: Side, target: Target, disk: &std::path::Path) -> anyhow::Result<Trial> {
        let name = format!("{}-{}", lab_name(), target.to_string().replace(' ', "-"));
        let hosts = if target.has_workers { MANAGERS + 2 } else { MANAGERS };
        let lab = Lab::start(LabOptions { name, hosts, data_disk: DISK, ..LabOptions::default() })?;
        lab.each(|host| host.boot_from(disk))?;
        let site = TestCluster::form(side, lab)?;
        let lab = site.lab();
        crate::hosts::add_workers(lab)?;
        let next = |host: usize| if target.has_workers { host.max(MANAGERS) + 1 } else { host % MANAGERS + 1 };
        let leader = side.leader(lab)?.number();
        let victim = if target.is_leader { leader } else { next(leader) };
        let database = if target.has_database { victim } else { next(victim) };
        let mut _stand_ins = Vec::new();
        match side {
            Side::Jaco => {
                if target.is_replicated {
                    _stand_ins = pooled::deploy_replicated(lab, lab.host(database), lab.host(victim))?;
                } else {
                    pooled::deploy(lab, lab.host(database), lab.host(victim))?;
                }
                let add = format!("echo http://{}:{WEBHOOK_PORT}/ | jaco alert add webhook", lab.network().address());
                lab.host(1).run(&["sh", "-ec", &add])?.ok()?;
            }
            Side::Swarm => deploy_on_swarm(lab, lab.host(database), lab.host(victim))?,
        }
        Ok(Trial { site, target, victim, database, _stand_ins })
    }

    pub(super) fn run(self, fault: Fault, delay: Duration) -> anyhow::Result<Outcome> {
        let (lab, client) = (self.site.lab(), Client::default());
        let host = lab.host(self.victim);
        match self.site.side() {
            Side::Jaco if self.victim > MANAGERS => client.use_address(add_floating_ip(self.observer())?),
            Side::Jaco => client.use_address(add_floating_ip(host)?),
            // Swarm has no floating IPs. A client that avoids the faulty host from the start favors Swarm.
            Side::Swarm => client.use_hosts(lab.hosts().iter().filter(|other| other.name() != host.name())),
        }
        let listener = lab.network().inside(|| TcpListener::bind(("0.0.0.0", WEBHOOK_PORT)))??;
        Inbox::during(&listener, |inbox| {
            let (began, status_at) = client.during(lab, || {
                client.wait_until_served(Duration::from_secs(3), LONG_TIMEOUT).context("before the fault")?;
                wait(delay);
                let watched = self.watch(fault)?;
                let _shown_in_the_table = client.wait_until_served(STABLE_PERIOD, RECOVERY_TIMEOUT);
                Ok(watched)
            })?;
            let mut requests = client.requests();
            let lost_rows = pooled::lost_orders(&requests, &pooled::stored_orders(self.database_host()?)?).len();
            requests.retain(|request| request.ended > began);
            let outage = |path| {
                let own = Vec::from_iter(requests.iter().filter(|request| request.path == path));
                Outage::of(&own, began, began + FAULT_PERIOD)
            };
            let mut failures = BTreeMap::<_, BTreeMap<_, _>>::new();
            for request in &requests {
                let Some(failure) = &request.failure else { continue };
                let second = request.sent.saturating_duration_since(began).as_secs();
                *failures.entry(format!("{:?}: {failure}", request.path)).or_default().entry(second).or_default() += 1;
            }
            let messages = inbox.messages();
            let alert = messages.iter().find(|message| mentions_cause(&message.body["alerts"], host.name(), fault));
            let seconds = |at: Instant| at.saturating_duration_since(began).as_secs_f64();
            Ok(Outcome {
                orders: outage(Path::Order),
                pings: outage(Path::Ping),
                failed: failures.values().flat_map(BTreeMap::values).sum(),
                sent: requests.len(),
                lost_rows,
                status_s: status_at.map(seconds),
                alert_s: alert.map(|message| seconds(message.at)),
                failures,
                alerts: messages.iter().map(|message| message.body["title"].clone()).collect(),
            })
        })
    }

    /// Returns a manager without the fault.
    fn observer(&self) -> &Host {
        self.site.lab().host(self.victim % MANAGERS + 1)
    }

    fn database_host(&self) -> anyhow::Result<&Host> {
        let lab = self.site.lab();
        if !self.target.is_replicated {
            return Ok(lab.host(self.database));
        }
        let volumes = self.observer().jaco_json(&["volume", "list"])?;
        lab.host_named(volumes["replicated"][0]["copies"][0]["host"].as_str().context("the volume has no primary")?)
    }

    /// Injects and repairs the fault. Returns when the fault began, and when the status on another host reported it.
    fn watch(&self, fault: Fault) -> anyhow::Result<(Instant, Option<Instant>)> {
        let (side, lab, options) = (self.site.side(), self.site.lab(), JacodOptions::default());
        let (host, observer) = (lab.host(self.victim), self.observer());
        let is_leader = side.leader(lab)?.name() == host.name();
        ensure!(is_leader == self.target.is_leader, "the leader changed before the fault");
        let victim = match side {
            Side::Jaco => Victim { lab, host, daemon: Some(&options), mesh_port: 51820 },
            Side::Swarm => Victim { lab, host, daemon: None, mesh_port: 4789 },
        };
        let is_named = || {
            ensure!(mentions_cause(&problems(side, observer)?, host.name(), fault));
            Ok(Instant::now())
        };
        let began = Instant::now();
        std::thread::scope(|scope| {
            let status = scope.spawn(|| until("status reports it", FAULT_PERIOD, STATUS_INTERVAL, is_named).ok());
            victim.inject_and_repair(fault, began + FAULT_PERIOD)?;
            Ok((began, status.join().map_err(|_| anyhow!("the status watcher panicked"))?))
        })
    }
}

/// Adds a floating IP with this holder.
fn add_floating_ip(holder: &Host) -> anyhow::Result<Ipv4Addr> {
    let [a, b, c, _] = holder.address().octets();
    let address = Ipv4Addr::new(a, b, c, 100);
    holder.jaco_json(&["floating-ip", "add", &address.to_string()])?;
    holder.jaco_json(&["floating-ip", "move", &address.to_string(), holder.name()])?;
    Ok(address)
}

/// Returns the problems from `jaco status`. For Swarm, returns the nodes that are not ready, in the same format.
fn problems(side: Side, observer: &Host) -> anyhow::Result<Value> {
    if side == Side::Jaco {
        return Ok(observer.jaco_json(&["status"])?["problems"].take());
    }
    let not_ready = engine_api::list(observer, "/nodes")?.into_iter().filter(|node| node["Status"]["State"] != "ready");
    let problem = |node: Value| serde_json::json!({ "subject": node["Description"]["Hostname"], "what": node["Status"]["State"] });
    Ok(not_ready.map(problem).collect())
}

/// Whether one of these problems or alerts is about the host and contains a keyword that points an operator to the
/// fault.
fn mentions_cause(problems: &Value, host: &str, fault: Fault) -> bool {
    let words: &[&str] = match fault {
        Fault::PowerFailure | Fault::Reboot | Fault::DaemonKilled | Fault::DaemonFrozen => &["down"],
        Fault::EngineStopped | Fault::EngineFrozen | Fault::EngineUpgraded => &["docker", "engine"],
        Fault::DiskFull | Fault::DiskStalled => &["disk"],
        Fault::DiskReadOnly => &["read-only"],
        Fault::NoInodes => &["inode"],
        Fault::OutOfMemory => &["memory"],
        Fault::MeshOneWay | Fault::MeshBlocked => &["mesh"],
        Fault::Flapping => &["down", "flap"],
        Fault::PacketLoss => &["packet loss"],
        Fault::ForwardingOff => &["forward"],
        Fault::FirewallReloaded => &["firewall", "chain"],
    };
    let about_host = problems.as_array().into_iter().flatten().filter(|problem| problem["subject"] == host);
    about_host.filter_map(|problem| problem["what"].as_str()).any(|what| words.iter().any(|word| what.contains(word)))
}

/// Places the services on the same hosts as [`pooled::deploy`].
fn deploy_on_swarm(lab: &Lab, database: &Host, single: &Host) -> anyhow::Result<()> {
    let first = lab.host(1);
    let deploy = format!(
        "cd {PROJECT}; DATABASE_HOST={} docker stack deploy --resolve-image never -c compose.yml -c swarm.yml pooled",
        database.name()
    );
    first.run(&["sh", "-ec", &deploy])?.ok()?;
    pooled::stored_orders(database)?;
    let set_others = |availability: &str| {
        let mut others = lab.hosts().iter().filter(|host| host.name() != single.name());
        others.try_for_each(|host| {
            first.docker(&["node", "update", "--availability", availability, host.name()]).map(drop)
        })
    };
    let scale = |service: &str, replicas: usize| {
        first.docker(&["service", "scale", "--detach", &format!("pooled_{service}={replicas}")])?;
        until(&format!("{service} runs"), LONG_TIMEOUT, POLL_INTERVAL, || {
            let id = engine_api::get(first, &format!("/services/pooled_{service}"))?["ID"].take();
            let tasks = engine_api::list(first, "/tasks")?;
            let running = tasks.iter().filter(|task| task["ServiceID"] == id && task["Status"]["State"] == "running");
            ensure!(running.count() == replicas, "{}", Value::from(tasks.clone()));
            Ok(())
        })
    };
    set_others("pause")?;
    scale("cache", 1)?;
    set_others("active")?;
    ["app", "proxy"].iter().try_for_each(|service| scale(service, lab.hosts().len()))
}
