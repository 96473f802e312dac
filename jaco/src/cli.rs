//! Parses the command line and explains usage errors.

mod advice;
mod options;
mod overview;
#[cfg(test)]
mod reference;
mod usage;

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};
use jaco_types::{ErrorCode, UserError};

use crate::command::version::VERSION;
use crate::command::{
    alert, apply, audit, backup, certificate, cluster, completions, context, cp, debug, delete, dns, doctor, events,
    exec, explain, floating_ip, get, git, history, image, job, login, logs, network, node, port_forward, ps, push,
    registry, restore, rollback, rollout, sandbox, secret, self_upgrade, services, sso, status, token, top, ui,
    validate, version, volume,
};
use crate::global::Global;
use crate::name_completion;
use crate::terminal::{Screen, stderr_screen, stdout_screen};

/// Run Docker Compose projects on a cluster.
#[derive(Debug, Parser)]
#[command(name = "jaco", version = VERSION, propagate_version = false)]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create and manage the cluster.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Manage nodes and their daemons.
    #[command(subcommand)]
    Node(node::Command),
    /// Manage automatic, internal and custom TLS certificates.
    #[command(subcommand, alias = "cert")]
    Certificate(certificate::Command),
    /// Manage addresses that move to a healthy node.
    #[command(subcommand, alias = "floating-ips")]
    FloatingIp(floating_ip::Command),
    /// Manage DNS records that point to the healthy nodes.
    #[command(subcommand)]
    Dns(dns::Command),
    /// Manage networks, subnets and addresses.
    #[command(subcommand)]
    Network(network::Command),
    /// Explain a replica's placement or a blocked connection.
    Explain(explain::Arguments),
    /// Watch, pause, resume or abort a rolling update.
    #[command(subcommand)]
    Rollout(rollout::Command),
    /// List and run migrations and scheduled jobs; show their logs.
    #[command(subcommand, alias = "jobs")]
    Job(job::Command),
    /// Manage operator tokens and client certificates.
    #[command(subcommand)]
    Token(token::Command),
    /// Manage single sign-on for people and CI jobs.
    #[command(subcommand)]
    Sso(sso::Command),
    /// Log in through the cluster's identity provider.
    Login(login::Arguments),
    /// Show your identity, role and deployment scope.
    Whoami,
    /// Manage contexts: named connections to remote clusters.
    #[command(subcommand)]
    Context(context::Command),
    /// Create or update a deployment from a compose file.
    #[command(alias = "up")]
    Apply(apply::Arguments),
    /// Deploy from Git branches on every push.
    #[command(subcommand)]
    Git(git::Command),
    /// Show an overview of deployments, replicas and routes.
    Status(status::Arguments),
    /// Open the dashboard in a browser.
    #[command(alias = "dashboard")]
    Ui(ui::Arguments),
    /// Show details of deployments, replicas or routes.
    #[command(subcommand)]
    Get(get::Command),
    /// List deployments (alias for `get deployments`).
    #[command(hide = true)]
    Ls,
    /// List replicas (alias for `get replicas`).
    #[command(hide = true)]
    Ps(ps::Arguments),
    /// List the stored revisions of a deployment.
    History(history::Arguments),
    /// Roll back to a stored revision.
    Rollback(rollback::Arguments),
    /// Change the number of replicas.
    Scale(services::ScaleArguments),
    /// Replace containers one at a time, using the newest image.
    Restart(services::Arguments),
    /// Stop a deployment or service until the next start or apply.
    Stop(services::Arguments),
    /// Start a stopped deployment or service.
    Start(services::Arguments),
    /// Delete a deployment; volumes are kept, except for previews.
    #[command(alias = "down")]
    Delete(delete::Arguments),
    /// Show the logs of a deployment, service or replica.
    Logs(logs::Arguments),
    /// Run a command in a running container on any node.
    Exec(exec::Arguments),
    /// Run a one-off container with a service's settings.
    Run(exec::RunArguments),
    /// Copy files to or from a container.
    Cp(cp::Arguments),
    /// Forward a local port to a container.
    PortForward(port_forward::Arguments),
    /// Manage short-lived containers, one per user or task.
    #[command(subcommand, alias = "sandboxes")]
    Sandbox(sandbox::Command),
    /// Manage secrets stored in the cluster.
    #[command(subcommand)]
    Secret(secret::Command),
    /// List images, and remove them to free disk space.
    #[command(subcommand)]
    Image(image::Command),
    /// Push a local image to the cluster.
    Push(push::Arguments),
    /// Manage credentials for private registries.
    #[command(subcommand)]
    Registry(registry::Command),
    /// List, back up, restore and move volumes.
    #[command(subcommand)]
    Volume(volume::Command),
    /// Show CPU, memory and network usage of nodes and replicas.
    Top(top::Arguments),
    /// Manage alert notifications to chat, phone or email.
    #[command(subcommand, alias = "alerts")]
    Alert(alert::Command),
    /// Show replica, node and deployment events.
    Events(events::Arguments),
    /// Show the audit log of operator and automatic changes.
    Audit(audit::Arguments),
    /// Create, schedule, list, verify and restore backups.
    Backup(backup::Arguments),
    /// Restore a lost cluster from a backup.
    Restore(restore::Arguments),
    /// Install a signed release on this node.
    SelfUpgrade(self_upgrade::Arguments),
    /// Perform a requested upgrade (for jaco-upgrade.service).
    #[command(hide = true)]
    UpgradeHelper,
    /// Restart jacod, one node at a time (for package scripts).
    #[command(hide = true)]
    UpgradeRestart,
    /// Roll back an interrupted upgrade (for jaco.service).
    #[command(hide = true)]
    UpgradeRecover,
    /// Connect standard input and output to the control socket (for SSH).
    #[command(hide = true)]
    DialStdio,
    /// Write the man pages to a directory (for packaging).
    #[command(hide = true)]
    Manual { directory: std::path::PathBuf },
    /// Validate jaco.yaml and compose files locally, without a cluster.
    Validate(validate::Arguments),
    /// Check that this host meets the requirements for a node.
    Doctor(doctor::Arguments),
    /// Write a diagnostics archive that contains no secrets.
    Debug(debug::Arguments),
    /// Print the version.
    Version(version::Arguments),
    /// Print a shell completion script.
    Completions(completions::Arguments),
}

/// Why parsing ended without a command to run.
#[derive(Debug)]
pub enum ParseExit {
    /// The user requested help or the version. Holds the text to print.
    Print(String),
    /// The command line is invalid. Includes the help text if no command was given.
    Usage {
        /// The error, with code `usage`.
        error: UserError,
        /// Help text to print before the error.
        help: Option<String>,
    },
}

/// Returns the complete command-line definition, for parsing, help and completion.
pub fn definition() -> clap::Command {
    // `-h` omits the global options, so that a command's own options fit in a small window. `--help` lists all options.
    let hide_global = |argument: Arg| if argument.is_global_set() { argument.hide_short_help(true) } else { argument };
    let command = name_completion::complete(Cli::command()).max_term_width(80).mut_args(hide_global);
    let overview = overview::text(&command);
    command.override_help(overview)
}

/// Writes a man page for each command.
pub fn write_manual(directory: &std::path::Path) -> std::io::Result<()> {
    let mut command = Cli::command().disable_help_subcommand(true);
    // Building gives each subcommand its full name, such as `jaco node drain`.
    command.build();
    clap_mangen::generate_to(with_usage_as_synopsis(command), directory)
}

/// Uses the usage line of the help as the man page's synopsis. The default synopsis lists every option without its
/// value, as if none took one.
fn with_usage_as_synopsis(mut command: clap::Command) -> clap::Command {
    let usage = command.render_usage().to_string();
    command.override_usage(usage.trim_start_matches("Usage: ").to_owned()).mut_subcommands(with_usage_as_synopsis)
}

/// Parses a complete command line, starting with the executable name.
pub fn parse(arguments: &[OsString]) -> Result<Cli, ParseExit> {
    let words = backup::destination_as_file(&brief_help(arguments));
    let parsed = definition().try_get_matches_from(&words).or_else(|error| {
        if error.kind() == ErrorKind::DisplayHelp {
            return Err(error);
        }
        let alternative = logs::purge_as_deployment(&words);
        alternative.and_then(|words| definition().try_get_matches_from(words).ok()).ok_or(error)
    });
    parsed.and_then(|matches| Cli::from_arg_matches(&matches)).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp => ParseExit::Print(help(&error, &words, stdout_screen())),
        ErrorKind::DisplayVersion => ParseExit::Print(format!("{VERSION}\n")),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => ParseExit::Usage {
            error: UserError::new(ErrorCode::Usage, usage::missing_input(&error.render().to_string())),
            help: (!requests_json(arguments)).then(|| help(&error, &words, stderr_screen())),
        },
        _ => ParseExit::Usage {
            error: UserError::new(
                ErrorCode::Usage,
                usage::explain(&error, arguments, &crate::files::project::current_deployment),
            ),
            help: None,
        },
    })
}

/// Renders the help that the parser returned for `words`. clap would break lines inside example commands, so on a
/// terminal the help is rendered unwrapped and then wrapped by `Screen`.
fn help(parsed_help: &clap::Error, words: &[OsString], screen: Option<Screen>) -> String {
    let Some(screen) = screen else { return parsed_help.render().to_string() };
    let unwrapped = definition().term_width(0).try_get_matches_from(words).err();
    screen.wrap(&unwrapped.as_ref().unwrap_or(parsed_help).render().to_string())
}

/// Rewrites `jaco help apply` as `jaco apply -h`.
fn brief_help(arguments: &[OsString]) -> Vec<OsString> {
    match arguments {
        [executable, help, command @ ..] if help == "help" && !command.is_empty() => {
            let command = command.iter().cloned();
            std::iter::once(executable.clone()).chain(command).chain(["-h".into()]).collect()
        }
        _ => arguments.to_vec(),
    }
}

/// Returns whether an invalid command line requests JSON output, in which case the error is printed as JSON too.
pub fn requests_json(arguments: &[OsString]) -> bool {
    let words: Vec<&str> = arguments.iter().filter_map(|word| word.to_str()).collect();
    let spellings = ["-ojson", "-o=json", "--output=json", "--format=json"];
    words.iter().any(|word| spellings.contains(word))
        || words.windows(2).any(|pair| matches!(pair, ["-o" | "--output" | "--format", "json"]))
}

#[cfg(test)]
#[path = "cli/tests.rs"]
mod tests;
