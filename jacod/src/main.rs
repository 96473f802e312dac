//! Runs `jacod`, the JACO node daemon.
//!
//! The daemon contains the control plane, the scheduler, and the component that runs containers through Docker. The same
//! binary also runs the data plane and several helpers, each as a hidden subcommand.

mod allocator;
mod backups;
mod builds;
mod certificates;
mod config;
mod consensus;
mod containers;
mod daemon;
mod dashboard_site;
mod data_dir;
mod data_plane;
mod delivery;
mod demand;
mod diagnostics;
mod disks;
mod failed_requests;
mod fencing;
mod files;
mod floating_ips;
mod images;
mod ipv6;
mod listeners;
mod logging;
mod metrics;
mod network;
mod node_address;
mod node_health;
mod node_record;
mod node_store;
mod other_nodes;
mod previews;
mod probe;
mod proxies;
mod reboot;
mod recover;
#[cfg(test)]
mod released;
mod replication;
mod restore;
mod restore_repository;
mod role;
mod runtime;
mod sandboxes;
mod sessions;
mod shutdown;
mod sockets;
mod startup_check;
mod stop_order;
mod stored_logs;
mod traffic;
mod trust;
mod unverified_upgrade;
mod usage_history;
mod verify_backup;
mod volumes;
mod watchdog;
mod wipe;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{CommandFactory, Parser, Subcommand};
use jaco_client::FAILED_STATUS;
use jaco_consensus::FEATURE_LEVEL;
use jaco_types::UserError;
use nix::sys::signal::{SigSet, Signal};
use sd_notify::NotifyState;

use crate::config::{ClusterSettings, Config, HostEnvironment, interfaces};
use crate::logging::Logging;
use crate::sockets::Inherited;

/// The daemon's version.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Maximum length of a status message for systemd, which accepts messages of up to 4 KiB.
const MAX_STATUS_BYTES: usize = 2048;

/// The JACO node daemon: runs containers and replicates the cluster state.
#[derive(Debug, Parser)]
#[command(name = "jacod", version, disable_version_flag = true)]
struct Arguments {
    /// Configuration file.
    ///
    /// If the file does not exist, the defaults apply.
    #[arg(long, env = "JACO_CONFIG", default_value_os_t = config::default_path().to_owned())]
    config: PathBuf,
    /// Print the version and exit.
    #[arg(long, short = 'V')]
    version: bool,
    /// Report this as the highest supported feature level, to test upgrades.
    #[arg(long, hide = true, default_value_t = FEATURE_LEVEL, value_parser = clap::value_parser!(u32).range(1..))]
    feature_level: u32,
    /// Report this version, to test upgrades.
    #[arg(long, hide = true, default_value = VERSION)]
    as_version: String,
    /// Set the node certificate lifetime, such as 12s, to test renewals.
    #[arg(long, hide = true, value_parser = humantime::parse_duration)]
    certificate_life: Option<Duration>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the effective configuration and exit.
    ///
    /// The output includes the defaults and the cluster-wide settings.
    Config,
    /// Restore a backup as a single-node cluster on this node.
    ///
    /// jacod must be stopped.
    Restore(restore::RestoreArguments),
    /// Recover from permanent quorum loss on this node.
    ///
    /// This node becomes the only member of its cluster. jacod must be stopped.
    Recover(recover::RecoverArguments),
    /// Test-restore a backup, for `jaco backup verify`.
    #[command(hide = true)]
    VerifyBackup(verify_backup::VerifyArguments),
    /// Test the network to other servers, for `jaco cluster init --ssh`.
    #[command(hide = true)]
    Probe,
    /// Write the man pages to a directory, for packaging.
    #[command(hide = true)]
    Manual { directory: PathBuf },
    /// Remove the mesh, routes and firewall rules from this host.
    ///
    /// jacod must be stopped. Any remaining containers are no longer isolated.
    CleanNetwork,
    /// Run the daemon's network operations that require root.
    #[command(hide = true)]
    NetworkHelper,
    /// Run the daemon's operations on replicated volumes, which require root.
    #[command(hide = true)]
    ReplicationHelper,
    /// Serve the ingress, published ports and DNS.
    ///
    /// The daemon starts this command.
    #[command(hide = true)]
    DataPlane,
    /// Read and write files for the daemon, inside a container.
    #[command(hide = true)]
    FilesHelper,
    /// Run restic for the daemon, inside a container.
    #[command(hide = true)]
    ResticHelper {
        /// Act as a replacement for ssh.
        #[arg(long)]
        connect: bool,
    },
    /// Restore the cluster for `jaco restore --repository`.
    #[command(hide = true)]
    RestoreRepository(restore_repository::Arguments),
    /// Pause containers for a backup.
    ///
    /// Runs inside a container that outlives the daemon.
    #[command(hide = true)]
    Freezer {
        /// Path of the Docker socket.
        socket: std::path::PathBuf,
    },
    /// Guard exclusive containers independently of the daemon.
    ///
    /// The daemon starts this command.
    #[command(hide = true)]
    Guard(fencing::GuardArguments),
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.version {
        return print(&arguments.as_version);
    }
    match start(&arguments) {
        Ok(code) => code,
        Err(error) => {
            // Logging may not be initialized yet, so always print the full error chain to stderr.
            let reason = format!("{error:#}");
            if arguments.command.is_none() {
                notify_failure(&reason);
            }
            report(&format!("jacod: {reason}"));
            ExitCode::FAILURE
        }
    }
}

/// Reports the failure reason to systemd. Clients read it from there when the control socket does not respond.
fn notify_failure(reason: &str) {
    let line = reason.lines().map(str::trim).collect::<Vec<_>>().join(" | ");
    let line = line.get(..line.floor_char_boundary(MAX_STATUS_BYTES)).unwrap_or_default();
    sockets::notify(&[NotifyState::Status(&format!("{FAILED_STATUS}{line}"))]);
}

fn start(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let Some(command) = &arguments.command else {
        run_daemon(load_config(arguments)?)?;
        return Ok(ExitCode::SUCCESS);
    };
    // The helpers in containers have no configuration file, so it is loaded only for the commands that need it.
    let config = || load_config(arguments);
    let config_for_data = || {
        let mut config = config()?;
        config.override_data_dir();
        anyhow::Ok(config)
    };
    match command {
        Command::Config => return Ok(print(effective_config(&config()?).trim_end())),
        Command::Restore(arguments) => return Ok(finish(restore::run(arguments, &config_for_data()?), arguments.json)),
        Command::RestoreRepository(arguments) => {
            let config = config_for_data()?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            return Ok(finish(runtime.block_on(Box::pin(restore_repository::run(arguments, &config))), arguments.json));
        }
        Command::Recover(arguments) => return Ok(finish(recover::run(arguments, &config_for_data()?), arguments.json)),
        Command::VerifyBackup(arguments) => return Ok(finish(verify_backup::run(arguments), arguments.json)),
        Command::Probe => probe::run(&arguments.config, &host_environment()?)?,
        Command::CleanNetwork => network::commands::clean(&config()?)?,
        Command::NetworkHelper => network::commands::helper(&config()?)?,
        Command::ReplicationHelper => replication::run_helper(&config()?)?,
        Command::DataPlane => data_plane::run()?,
        Command::Guard(arguments) => fencing::guard(arguments)?,
        Command::FilesHelper => jaco_file_copy::helper::serve(std::io::stdin().lock(), raw_output()?)?,
        Command::ResticHelper { connect: true } => jaco_backup::helper::connect(std::io::stdin(), raw_output()?)?,
        Command::ResticHelper { connect: false } => jaco_backup::helper::serve(std::io::stdin(), raw_output()?)?,
        Command::Freezer { socket } => run_freezer(socket)?,
        Command::Manual { directory } => {
            let mut definition = Arguments::command().disable_help_subcommand(true);
            // Building gives each subcommand its full name, such as `jacod restore`.
            definition.build();
            clap_mangen::generate_to(with_usage_as_synopsis(definition), directory)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Uses the usage line of the help as the man page's synopsis. The default synopsis lists every option without its
/// value, as if none took one.
fn with_usage_as_synopsis(mut command: clap::Command) -> clap::Command {
    let usage = command.render_usage().to_string();
    command.override_usage(usage.trim_start_matches("Usage: ").to_owned()).mut_subcommands(with_usage_as_synopsis)
}

fn load_config(arguments: &Arguments) -> anyhow::Result<Config> {
    let mut config = Config::load(&arguments.config, &host_environment()?)?;
    config.version = arguments.as_version.clone();
    config.feature_level = arguments.feature_level;
    config.certificate_validity = arguments.certificate_life.unwrap_or(config.certificate_validity);
    Ok(config)
}

fn run_daemon(config: Config) -> anyhow::Result<()> {
    let inherited = Inherited::take().context("cannot inherit the sockets from systemd")?;
    allocator::limit_retained_memory();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        // Disk usage is measured every 10 s. By default, the thread for that would exit just before it is needed again.
        .thread_keep_alive(std::time::Duration::from_secs(15))
        .thread_name("jacod")
        .build()?;
    let logging = runtime.block_on(async { Logging::start(&config) })?;
    runtime.block_on(daemon::run(config, logging, inherited))
}

fn run_freezer(socket: &std::path::Path) -> anyhow::Result<()> {
    // `pkill jacod` must not stop this process before it has unpaused the containers that it paused for a backup. It
    // exits by itself when the daemon does.
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]).thread_block()?;
    jaco_guard::freeze(socket, std::io::BufReader::new(std::io::stdin()), std::io::stdout())?;
    Ok(())
}

/// Returns an unbuffered stdout. `Stdout` itself would scan all data for line breaks.
fn raw_output() -> std::io::Result<std::fs::File> {
    std::os::fd::AsFd::as_fd(&std::io::stdout()).try_clone_to_owned().map(Into::into)
}

/// Renders the effective configuration: the file's values, overridden by the cluster-wide settings.
fn effective_config(config: &Config) -> String {
    match ClusterSettings::read(&config.data_dir) {
        Ok(Some(settings)) => config.to_effective_yaml(&settings),
        Ok(None) => config.to_yaml(),
        Err(error) => {
            let note = format!(
                "# Cannot read the cluster-wide settings ({error}); showing the values from the file. Run the \
                 command as root.\n"
            );
            note + &config.to_yaml()
        }
    }
}

fn host_environment() -> anyhow::Result<HostEnvironment> {
    let hostname = nix::unistd::gethostname().context("cannot read the system hostname")?;
    Ok(HostEnvironment {
        system_hostname: hostname.to_string_lossy().into_owned(),
        interfaces: interfaces().context("cannot read the host's IP addresses")?,
        log_override: std::env::var("JACO_LOG").ok().filter(|level| !level.is_empty()),
    })
}

/// Prints a command's result as text, or as one JSON object for `jaco`, which formats it itself.
fn finish<T: std::fmt::Display + serde::Serialize>(result: Result<T, UserError>, json: bool) -> ExitCode {
    match result {
        Ok(output) if json => print(&serde_json::json!({ "result": output }).to_string()),
        Ok(output) => print(&output.to_string()),
        Err(error) => {
            if json {
                let UserError { code, message, details } = &error;
                let object = serde_json::json!({ "code": code.as_str(), "message": message, "details": details });
                // The error's exit code says more than a failed write.
                let _ = print(&serde_json::json!({ "error": object }).to_string());
            } else {
                let reason = error.details.get("reason").map(|reason| format!(": {reason}")).unwrap_or_default();
                report(&format!("Error: {}: {}{reason}", error.code, error.message));
            }
            ExitCode::from(error.code.exit_code())
        }
    }
}

/// Prints a result to stdout. A reader that closes the pipe early is not an error.
fn print(text: &str) -> ExitCode {
    match writeln!(std::io::stdout(), "{text}") {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => ExitCode::FAILURE,
        Ok(()) | Err(_) => ExitCode::SUCCESS,
    }
}

#[allow(clippy::print_stderr)] // For a daemon that cannot log.
fn report(text: &str) {
    eprintln!("{text}");
}
