//! Turns the facts about a host into check results that show whether it can run a node, without side effects.

use jaco_types::size_text;
use std::time::Duration;

use super::facts::{
    AppArmor, Cgroup, Clock, Config, DiskSpace, Engine, Facts, FileState, Listener, LiveRestore, Port, PortUser,
    SyncLatency,
};
use super::report::{Check, Severity};
use super::{installation, pool};

/// The oldest Docker Engine API version that jacod supports (Docker 20.10).
const MIN_API_VERSION: (u32, u32) = (1, 41);

/// Every change waits for one fsync of the Raft log. Users notice the delay if the median exceeds this.
const SLOW_SYNC_THRESHOLD: Duration = Duration::from_millis(10);

/// Below this much free disk space the check fails, before the disk is so full that the daemon rejects writes.
const MIN_FREE_BYTES: u64 = 256 * 1024 * 1024;

/// Below this much free disk space, the first large image would fill the disk.
const LOW_FREE_BYTES: u64 = 2 * 1024 * 1024 * 1024;

/// Returns the check results, always in the same order.
pub fn evaluate(facts: &Facts) -> Vec<Check> {
    let mut checks = vec![config(&facts.config), engine(&facts.engine)];
    if let Engine::Responding { live_restore, .. } = facts.engine {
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

fn failed(name: &str, result: Severity, details: impl Into<String>, fix: impl Into<String>) -> Check {
    Check { name: name.to_owned(), result, details: details.into(), fix: Some(fix.into()) }
}

fn config(config: &Config) -> Check {
    let name = "config";
    let path = config.path.display();
    match &config.file {
        FileState::Present => ok(name, path.to_string()),
        FileState::Absent => ok(name, format!("{path} does not exist; using the defaults")),
        FileState::Rejected(reason) => {
            failed(name, Severity::Missing, format!("jacod cannot start with {path}"), reason.as_str())
        }
    }
}

fn engine(engine: &Engine) -> Check {
    let name = "engine";
    let install_hint = "install Docker Engine (docker.io on Debian, moby-engine on Fedora, or docker-ce), then run: \
                 systemctl start docker";
    match engine {
        Engine::NoSocket(path) => {
            failed(name, Severity::Missing, format!("no Docker socket at {}", path.display()), install_hint)
        }
        Engine::Denied(path) => failed(
            name,
            Severity::Missing,
            format!("permission denied for {}", path.display()),
            "run doctor as root or as a member of the docker group",
        ),
        Engine::Unresponsive(path, reason) => failed(
            name,
            Severity::Missing,
            format!("{} is not responding: {reason}", path.display()),
            "check `systemctl status docker`; if it is active, Docker is hanging: run `systemctl restart docker`, \
             which also restarts all containers unless live-restore is enabled",
        ),
        Engine::Podman => failed(
            name,
            Severity::Missing,
            "`docker` is Podman's compatibility wrapper, which JACO does not support",
            "replace the podman-docker package with docker-ce or moby-engine; Podman and its containers can stay",
        ),
        Engine::Snap => failed(
            name,
            Severity::Missing,
            "Docker is installed as a snap, which cannot mount JACO's files into containers",
            "run `snap disable docker`, which stops Docker and its containers but keeps their volumes in \
             /var/snap/docker; then install docker.io",
        ),
        Engine::Responding { version, api, live_restore: _ } => match api_version(api) {
            Some(found) if found >= MIN_API_VERSION => ok(name, format!("Docker {version}, API {api}")),
            Some(_) => failed(
                name,
                Severity::Missing,
                format!(
                    "Docker {version} supports API {api}, but {}.{} is required",
                    MIN_API_VERSION.0, MIN_API_VERSION.1
                ),
                "upgrade Docker to 20.10 or later",
            ),
            None => failed(
                name,
                Severity::Missing,
                format!("invalid API version {api:?}"),
                "check that the socket belongs to a Docker daemon",
            ),
        },
    }
}

/// Checks whether a Docker upgrade would interrupt all containers.
fn live_restore_check(found: LiveRestore) -> Option<Check> {
    let name = "live-restore";
    match found {
        LiveRestore::On => Some(ok(name, "containers keep running when Docker restarts")),
        LiveRestore::Swarm => Some(ok(name, "disabled, because it is incompatible with Docker Swarm mode")),
        LiveRestore::Off => Some(failed(
            name,
            Severity::Warning,
            "containers stop whenever Docker restarts, such as for an upgrade",
            "add \"live-restore\": true to /etc/docker/daemon.json, keeping the existing keys; then run: systemctl \
             reload docker",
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
        (false, _) => ok(name, "not enabled in the kernel"),
        (true, true) => ok(name, "enabled, and apparmor_parser is installed"),
        (true, false) => failed(
            name,
            Severity::Missing,
            "AppArmor is enabled but apparmor_parser is missing, so Docker cannot start containers",
            "apt-get install apparmor",
        ),
    }
}

fn cgroup(cgroup: Cgroup, missing_controllers: &[&str]) -> Check {
    let name = "cgroup";
    match cgroup {
        Cgroup::V1 | Cgroup::V2 | Cgroup::Hybrid if !missing_controllers.is_empty() => failed(
            name,
            Severity::Warning,
            format!(
                "no cgroup controller for {}, so Docker cannot enforce those limits",
                missing_controllers.join(" and ")
            ),
            "enable it on the kernel command line (on a Raspberry Pi: cgroup_enable=memory), then reboot",
        ),
        Cgroup::V2 => ok(name, "version 2"),
        Cgroup::V1 => ok(name, "version 1"),
        Cgroup::Hybrid => ok(name, "hybrid (version 1 and version 2)"),
        Cgroup::Absent => failed(
            name,
            Severity::Missing,
            "no cgroups are mounted, so resource limits cannot be enforced",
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
    let fix = format!("stop the process that uses the port, or set {key} in {} ({purpose})", config.path.display());
    match &port.user {
        PortUser::Free => ok(&name, "free"),
        // The list may include systemd next to jacod. systemd also holds the daemon's sockets, so that connections are
        // not refused while the daemon restarts.
        PortUser::Processes(names) if names.iter().any(|name| name == "jacod" || name == "jaco-data-plane") => {
            ok(&name, "in use by jacod")
        }
        PortUser::Processes(names) if names.iter().all(|name| name == "systemd") => failed(
            &name,
            result,
            "in use by a systemd socket unit",
            format!("find the unit with `systemctl list-sockets`; then {fix}"),
        ),
        PortUser::Processes(names) => failed(&name, result, format!("in use by {}", names.join(" and ")), fix),
        PortUser::Unknown => failed(
            &name,
            Severity::Warning,
            "in use by a process that only root can see",
            "run doctor as root to see whether it is jacod",
        ),
    }
}

fn sync(sync: &Result<SyncLatency, String>) -> Check {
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
            if sync.median <= SLOW_SYNC_THRESHOLD {
                return ok(name, details);
            }
            failed(
                name,
                Severity::Warning,
                details,
                "put data_dir on a dedicated disk or an SSD, because every change waits for an fsync",
            )
        }
        Err(reason) => {
            failed(name, Severity::Warning, format!("cannot measure the latency: {reason}"), "run doctor as root")
        }
    }
}

fn clock(clock: Clock) -> Check {
    let name = "clock";
    let fix = "apt-get install chrony, or: timedatectl set-ntp true";
    match (clock.before_build, clock.synchronized) {
        (true, _) => {
            failed(name, Severity::Warning, "the time is wrong: it is earlier than the build time of jaco", fix)
        }
        (false, Some(true)) => ok(name, "synchronized"),
        (false, Some(false)) => {
            failed(name, Severity::Warning, "not synchronized; node clocks must be within 2 s of each other", fix)
        }
        (false, None) => failed(name, Severity::Warning, "cannot determine whether the clock is synchronized", fix),
    }
}

fn space(space: &Result<DiskSpace, String>) -> Check {
    let name = "disk space";
    match space {
        Ok(space) => {
            let details = format!(
                "{} of {} available in {}",
                size_text(space.available),
                size_text(space.total),
                space.directory.display()
            );
            let fix = "free up disk space, for example with `jaco image prune`; Docker's own prune commands can \
                       delete the data of stopped containers";
            if space.available < MIN_FREE_BYTES {
                return failed(name, Severity::Missing, details, fix);
            }
            if space.available < LOW_FREE_BYTES {
                return failed(name, Severity::Warning, details, fix);
            }
            ok(name, details)
        }
        Err(reason) => {
            failed(name, Severity::Warning, format!("cannot determine the free space: {reason}"), "check `df /var/lib`")
        }
    }
}

fn tun(present: bool) -> Check {
    let name = "tun";
    if present {
        return ok(name, "/dev/net/tun exists");
    }
    failed(
        name,
        Severity::Warning,
        "/dev/net/tun is missing; WireGuard between nodes requires it if the kernel has no WireGuard support",
        "modprobe tun",
    )
}

fn builds(can_build: bool) -> Check {
    let name = "builds";
    if can_build {
        return ok(name, "this node can build images");
    }
    failed(
        name,
        Severity::Warning,
        "`docker buildx` not found, so images can be built only on other nodes",
        "install docker-buildx (docker-buildx-plugin if you use Docker's own packages)",
    )
}

fn nft(present: bool) -> Check {
    let name = "nft";
    if present {
        return ok(name, "nft is installed");
    }
    failed(
        name,
        Severity::Warning,
        "nft is missing, so you cannot inspect the network isolation rules",
        "apt-get install nftables",
    )
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
