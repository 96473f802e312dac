//! Turns the facts about a host into check results that show whether it can run a node, without side effects.

use jaco_types::size_text;
use std::time::Duration;

use super::facts::{
    AppArmor, Cgroup, Clock, Config, Engine, Facts, FileState, Holder, Listener, LiveRestore, Port, Space, Sync,
};
use super::report::{Check, Severity};
use super::{installation, pool};

/// The oldest Docker Engine API version that the runtime supports (Docker 20.10).
const OLDEST_API: (u32, u32) = (1, 41);

/// Every change waits for one fsync of the Raft log. Users notice the delay if the median exceeds this.
const SLOW_SYNC: Duration = Duration::from_millis(10);

/// Below this much free disk space the check fails, before the disk is so full that the daemon rejects writes.
const LEAST_SPACE: u64 = 256 * 1024 * 1024;

/// Below this much free disk space, the first large image would fill the disk.
const LITTLE_SPACE: u64 = 2 * 1024 * 1024 * 1024;

/// Returns the check results, always in the same order.
pub fn evaluate(facts: &Facts) -> Vec<Check> {
    let mut checks = vec![config(&facts.config), engine(&facts.engine)];
    if let Engine::Answers { live_restore, .. } = facts.engine {
        checks.extend(live_restore_check(live_restore));
    }
    checks.extend([
        apparmor(facts.apparmor),
        cgroup(facts.cgroup, &facts.missing_controllers),
        pool::check(&facts.addresses, &facts.config),
    ]);
    checks.extend(facts.ports.iter().map(|listed| port(listed, &facts.config)));
    checks.extend([sync(&facts.sync), clock(facts.clock), space(&facts.space), tun(facts.tun), nft(facts.nft)]);
    checks.push(builds(facts.can_build));
    checks.extend(installation::checks(&facts.installation));
    checks
}

fn ok(name: &str, details: impl Into<String>) -> Check {
    Check { name: name.to_owned(), result: Severity::Ok, details: details.into(), fix: None }
}

fn bad(name: &str, result: Severity, details: impl Into<String>, fix: impl Into<String>) -> Check {
    Check { name: name.to_owned(), result, details: details.into(), fix: Some(fix.into()) }
}

fn config(config: &Config) -> Check {
    let name = "config";
    let path = config.path.display();
    match &config.file {
        FileState::Present => ok(name, path.to_string()),
        FileState::Absent => ok(name, format!("there is no {path}: the defaults are in force")),
        FileState::Refused(reason) => {
            bad(name, Severity::Missing, format!("jacod does not start with {path}"), reason.as_str())
        }
    }
}

fn engine(engine: &Engine) -> Check {
    let name = "engine";
    let start = "install the Docker engine (docker.io on Debian, moby-engine on Fedora, or docker-ce), then: systemctl start docker";
    match engine {
        Engine::NoSocket(path) => {
            bad(name, Severity::Missing, format!("there is no engine socket at {}", path.display()), start)
        }
        Engine::Denied(path) => bad(
            name,
            Severity::Missing,
            format!("no permission to open {}", path.display()),
            "run doctor as root or as a member of group docker",
        ),
        Engine::NoAnswer(path, reason) => bad(
            name,
            Severity::Missing,
            format!("{} does not answer: {reason}", path.display()),
            "look at: systemctl status docker; if that says active, it hangs: systemctl restart docker, which also restarts all containers unless live-restore is on",
        ),
        Engine::Podman => bad(
            name,
            Severity::Missing,
            "`docker` is Podman's imitation here, which JACO does not work with",
            "install docker-ce or moby-engine in the place of the package podman-docker; Podman and its containers can stay",
        ),
        Engine::Snap => bad(
            name,
            Severity::Missing,
            "Docker is the snap, which cannot mount JACO's files into containers",
            "`snap disable docker` stops it and its containers, and keeps their volumes in /var/snap/docker; then install docker.io",
        ),
        Engine::Answers { version, api, live_restore: _ } => match api_version(api) {
            Some(found) if found >= OLDEST_API => ok(name, format!("engine {version}, API {api}")),
            Some(_) => bad(
                name,
                Severity::Missing,
                format!("engine {version} speaks API {api}; {}.{} is needed", OLDEST_API.0, OLDEST_API.1),
                "upgrade the engine to 20.10 or newer",
            ),
            None => {
                bad(name, Severity::Missing, format!("API version {api:?} makes no sense"), "is this a Docker engine?")
            }
        },
    }
}

/// Checks whether a Docker upgrade would interrupt all containers.
fn live_restore_check(found: LiveRestore) -> Option<Check> {
    let name = "live-restore";
    match found {
        LiveRestore::On => Some(ok(name, "containers go on while the engine restarts")),
        LiveRestore::Swarm => Some(ok(name, "off, as Docker's Swarm mode does not work with it")),
        LiveRestore::Off => Some(bad(
            name,
            Severity::Warning,
            "containers stop whenever the engine restarts, such as for an upgrade",
            "add the key \"live-restore\": true to the JSON in /etc/docker/daemon.json, and keep its other keys; then: systemctl reload docker",
        )),
        LiveRestore::Unknown => None,
    }
}

fn api_version(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

fn apparmor(apparmor: AppArmor) -> Check {
    let name = "apparmor";
    match (apparmor.in_kernel, apparmor.has_parser) {
        (false, _) => ok(name, "not in the kernel"),
        (true, true) => ok(name, "in the kernel, apparmor_parser is there"),
        (true, false) => bad(
            name,
            Severity::Missing,
            "the kernel enforces AppArmor and apparmor_parser is missing: the engine starts no container",
            "apt-get install apparmor",
        ),
    }
}

fn cgroup(cgroup: Cgroup, missing_controllers: &[&str]) -> Check {
    let name = "cgroup";
    match cgroup {
        Cgroup::V1 | Cgroup::V2 | Cgroup::Hybrid if !missing_controllers.is_empty() => bad(
            name,
            Severity::Warning,
            format!("no controller for {}: the engine cannot enforce such limits", missing_controllers.join(" and ")),
            "enable it on the kernel's command line, on a Raspberry Pi with cgroup_enable=memory, and reboot",
        ),
        Cgroup::V2 => ok(name, "version 2"),
        Cgroup::V1 => ok(name, "version 1"),
        Cgroup::Hybrid => ok(name, "version 1 with version 2 beside it"),
        Cgroup::Absent => bad(
            name,
            Severity::Missing,
            "no control groups are mounted: limits cannot be kept",
            "mount them: mount -t cgroup2 none /sys/fs/cgroup",
        ),
    }
}

fn port(port: &Port, config: &Config) -> Check {
    let name = format!("port {}", port.number);
    let result = match port.listener {
        Listener::Http | Listener::Https => Severity::Missing,
        Listener::Api | Listener::Cluster | Listener::Metrics => Severity::Warning,
    };
    let key = port.listener.key();
    let purpose = port.listener.purpose();
    let fix = format!("stop what holds it, or set {key} in {} ({purpose})", config.path.display());
    match &port.holder {
        Holder::Nobody => ok(&name, "free"),
        // systemd also holds the daemon's sockets, so that connections are not refused while the daemon restarts.
        Holder::Processes(names) if names.iter().any(|name| name == "jacod") => ok(&name, "held by jacod"),
        Holder::Processes(names) if names.iter().all(|name| name == "systemd") => bad(
            &name,
            result,
            "held by systemd for one of its socket units",
            format!("see whose it is (systemctl list-sockets); then {fix}"),
        ),
        Holder::Processes(names) => bad(&name, result, format!("held by {}", names.join(" and ")), fix),
        Holder::Somebody => bad(
            &name,
            Severity::Warning,
            "held by a process that only root can see",
            "run doctor as root to see whether it is jacod",
        ),
    }
}

fn sync(sync: &Result<Sync, String>) -> Check {
    let name = "fsync";
    match sync {
        Ok(sync) => {
            let millis = |time: Duration| time.as_secs_f64() * 1000.0;
            let details = format!(
                "median {:.1} ms, worst {:.1} ms in {}",
                millis(sync.median),
                millis(sync.worst),
                sync.directory.display()
            );
            if sync.median <= SLOW_SYNC {
                return ok(name, details);
            }
            bad(
                name,
                Severity::Warning,
                details,
                "put data_dir on a disk of its own or on an SSD: every change waits for one sync",
            )
        }
        Err(reason) => bad(name, Severity::Warning, format!("could not be measured: {reason}"), "run doctor as root"),
    }
}

fn clock(clock: Clock) -> Check {
    let name = "clock";
    let fix = "apt-get install chrony, or: timedatectl set-ntp true";
    match (clock.before_build, clock.synchronized) {
        (true, _) => bad(name, Severity::Warning, "before this program was built: certainly wrong", fix),
        (false, Some(true)) => ok(name, "kept by a time service"),
        (false, Some(false)) => {
            bad(name, Severity::Warning, "not kept by a time service; nodes must agree within 2 s", fix)
        }
        (false, None) => bad(name, Severity::Warning, "nobody can tell whether a time service keeps it", fix),
    }
}

fn space(space: &Result<Space, String>) -> Check {
    let name = "disk space";
    match space {
        Ok(space) => {
            let details = format!(
                "{} of {} available in {}",
                size_text(space.available),
                size_text(space.total),
                space.directory.display()
            );
            let fix = "make room, for example with `jaco image prune`; Docker's own prune commands can take the data of stopped containers";
            if space.available < LEAST_SPACE {
                return bad(name, Severity::Missing, details, fix);
            }
            if space.available < LITTLE_SPACE {
                return bad(name, Severity::Warning, details, fix);
            }
            ok(name, details)
        }
        Err(reason) => bad(name, Severity::Warning, format!("could not be read: {reason}"), "look at: df /var/lib"),
    }
}

fn tun(present: bool) -> Check {
    let name = "tun";
    if present {
        return ok(name, "/dev/net/tun is there");
    }
    bad(
        name,
        Severity::Warning,
        "/dev/net/tun is missing: the mesh between nodes needs it where the kernel has no WireGuard",
        "modprobe tun",
    )
}

fn builds(can_build: bool) -> Check {
    let name = "builds";
    if can_build {
        return ok(name, "this node can build images");
    }
    bad(
        name,
        Severity::Warning,
        "no `docker` with buildx: only other nodes can run `build:`",
        "install docker-buildx, or docker-buildx-plugin with Docker's own packages",
    )
}

fn nft(present: bool) -> Check {
    let name = "nft";
    if present {
        return ok(name, "nft is there");
    }
    bad(
        name,
        Severity::Warning,
        "nft is missing: the rules that keep networks apart cannot be looked at",
        "apt-get install nftables",
    )
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
