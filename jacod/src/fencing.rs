//! Provides fencing for exclusive replicas, which must never run on two nodes at once: a lease from the leader, and a
//! guard process that stops their containers when the lease expires.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use jaco_controlplane::BootClock;
use jaco_guard::{GuardDir, GuardOptions, GuardedContainer};
use jaco_runtime::{Exclusive, Guard, GuardOrders, Lease, LeaseHandle};

use crate::config::Config;

/// Returns the directory in which the daemon writes the guard's lease and container list. It is next to the control
/// socket, which is on tmpfs.
pub(crate) fn guard_dir(config: &Config) -> GuardDir {
    let run_dir = config.unix_socket.parent().unwrap_or(std::path::Path::new("/run/jaco"));
    GuardDir::new(run_dir.join("guard"))
}

/// Returns what `jaco_runtime` needs for exclusive replicas. The node's heartbeat connection to the leader renews
/// `lease`.
pub(crate) fn exclusive(config: &Config, lease: LeaseHandle) -> Exclusive {
    let guard = GuardProcess { orders: guard_dir(config), engine_socket: config.docker_socket.clone() };
    Exclusive { lease, clock: Arc::new(BootClock), guard: Arc::new(guard) }
}

/// The arguments of `jacod guard`.
#[derive(Debug, clap::Args)]
pub(crate) struct GuardArguments {
    /// Directory that holds the lease and the container list.
    #[arg(long)]
    dir: PathBuf,
}

/// Runs the guard in this process, which was started for that purpose.
///
/// # Errors
/// Fails if the guard fails or the directory is unusable.
pub(crate) fn guard(arguments: &GuardArguments) -> anyhow::Result<()> {
    Ok(jaco_guard::run(&GuardOptions::new(&arguments.dir))?)
}

struct GuardProcess {
    orders: GuardDir,
    engine_socket: PathBuf,
}

impl Guard for GuardProcess {
    fn orders(&self) -> GuardOrders {
        match self.orders.read() {
            Ok(orders) => orders.map(from_file).unwrap_or_default(),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot read the previous lease and container list of the watchdog (`jacod guard`)"
                );
                GuardOrders::default()
            }
        }
    }

    fn set_orders(&self, orders: &GuardOrders) -> Result<(), String> {
        self.orders.write(&self.to_file(orders)).map_err(error_chain)?;
        // This is the running binary, even if an upgrade has since replaced its file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0(std::env::args_os().next().unwrap_or_else(|| "jacod".into()));
        command.arg("guard").arg("--dir").arg(self.orders.path());
        match self.orders.start(&mut command) {
            Ok(true) => Ok(()),
            Ok(false) => Err("the guard is starting".to_owned()),
            Err(error) => Err(error_chain(error)),
        }
    }
}

impl GuardProcess {
    fn to_file(&self, orders: &GuardOrders) -> jaco_guard::GuardSpec {
        let lease = orders.lease;
        jaco_guard::GuardSpec {
            lease_until: lease.map(|lease| lease.expires_at).unwrap_or_default(),
            stop_within: lease.map(|lease| lease.stop_within).unwrap_or_default(),
            containers: orders
                .containers
                .iter()
                .map(|(id, grace)| GuardedContainer { id: id.clone(), grace: *grace })
                .collect(),
            engine_socket: self.engine_socket.clone(),
        }
    }
}

/// Formats an error with its causes. Users see it as the reason why an exclusive replica is waiting.
fn error_chain(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

fn from_file(orders: jaco_guard::GuardSpec) -> GuardOrders {
    let has_lease = !orders.lease_until.is_zero();
    GuardOrders {
        lease: has_lease.then_some(Lease { expires_at: orders.lease_until, stop_within: orders.stop_within }),
        containers: orders.containers.into_iter().map(|container| (container.id, container.grace)).collect(),
    }
}
