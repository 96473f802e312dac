//! Dispatches the commands, each of which has its own file.

pub mod alert;
pub mod apply;
pub mod audit;
pub mod backup;
pub mod certificate;
pub mod cluster;
pub mod cluster_upgrade;
pub mod completions;
pub mod context;
pub mod cp;
pub mod debug;
pub mod delete;
mod dial_stdio;
pub mod dns;
pub mod doctor;
pub mod events;
pub mod exec;
pub mod explain;
pub mod floating_ip;
pub mod get;
pub mod git;
pub mod history;
pub mod image;
pub mod job;
pub mod login;
pub mod logs;
pub mod network;
pub mod node;
pub mod port_forward;
pub mod ps;
pub mod push;
mod readdress;
pub mod recover;
pub mod registry;
pub mod restore;
pub mod rollback;
pub mod rollout;
pub mod rotate_ca;
pub mod rotate_key;
pub mod sandbox;
pub mod secret;
pub mod self_upgrade;
pub mod services;
pub mod settings;
pub mod sso;
pub mod status;
pub mod token;
pub mod top;
pub mod ui;
pub mod validate;
pub mod version;
pub mod volume;
pub mod whoami;

use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_types::UserError;

use crate::cli::Command;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Printable;
use crate::progress::Progress;
use crate::timeouts::{BOOTSTRAP_TIMEOUT, NORMAL_TIMEOUT};
use crate::view::change::Outcome;
use crate::view::remark::Remark;
use crate::view::services::Verb;
use crate::wait::{Target, outcome, until_running};

/// Default timeout for cluster and node commands.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Default timeout for `--wait`, and for waiting until a node is drained or removed.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    match command {
        Command::Cluster(command) => cluster::run(command, invocation).await,
        Command::Node(command) => node::run(command, invocation).await,
        Command::Network(command) => network::run(command, invocation).await,
        Command::Certificate(command) => certificate::run(command, invocation).await,
        Command::FloatingIp(command) => floating_ip::run(command, invocation).await,
        Command::Dns(command) => dns::run(command, invocation).await,
        Command::Explain(command) => explain::run(command, invocation).await,
        Command::Rollout(command) => rollout::run(command, invocation).await,
        Command::Job(command) => job::run(command, invocation).await,
        Command::Token(command) => token::run(command, invocation).await,
        Command::Sso(command) => sso::run(command, invocation).await,
        Command::Login(arguments) => Box::pin(login::run(arguments, invocation)).await,
        Command::Git(command) => Box::pin(git::run(command, invocation)).await,
        Command::Whoami => whoami::run(invocation).await,
        Command::Context(command) => context::run(command, invocation).await,
        Command::Apply(arguments) => Box::pin(apply::run(arguments, invocation)).await,
        Command::Status(arguments) => status::run(arguments, invocation).await,
        Command::Get(command) => get::run(command, invocation).await,
        Command::Ls => get::run(&get::Command::Deployments, invocation).await,
        Command::Ps(arguments) => ps::run(arguments, invocation).await,
        Command::History(arguments) => history::run(arguments, invocation).await,
        Command::Rollback(arguments) => rollback::run(arguments, invocation).await,
        Command::Scale(arguments) => services::scale(arguments, invocation).await,
        Command::Restart(arguments) => services::change(arguments, Verb::Restart, invocation).await,
        Command::Stop(arguments) => services::change(arguments, Verb::Stop, invocation).await,
        Command::Start(arguments) => services::change(arguments, Verb::Start, invocation).await,
        Command::Delete(arguments) => delete::run(arguments, invocation).await,
        Command::Logs(arguments) => logs::run(arguments, invocation).await,
        Command::Exec(arguments) => exec::run(arguments, invocation).await,
        Command::Run(arguments) => exec::one_off(arguments, invocation).await,
        Command::Cp(arguments) => cp::run(arguments, invocation).await,
        Command::PortForward(arguments) => port_forward::run(arguments, invocation).await,
        Command::Ui(arguments) => Box::pin(ui::run(arguments, invocation)).await,
        Command::Sandbox(command) => sandbox::run(command, invocation).await,
        Command::Secret(command) => secret::run(command, invocation).await,
        Command::Image(command) => image::run(command, invocation).await,
        Command::Push(arguments) => push::run(arguments, invocation).await,
        Command::Registry(command) => registry::run(command, invocation).await,
        Command::Volume(command) => volume::run(command, invocation).await,
        Command::Alert(command) => alert::run(command, invocation).await,
        Command::Top(arguments) => top::run(arguments, invocation).await,
        Command::Events(arguments) => events::run(arguments, invocation).await,
        Command::Audit(arguments) => audit::run(arguments, invocation).await,
        Command::Backup(arguments) => backup::run(arguments, invocation).await,
        Command::Restore(arguments) => restore::run(arguments, invocation).await,
        Command::SelfUpgrade(arguments) => self_upgrade::run(arguments, invocation).await,
        Command::UpgradeHelper => self_upgrade::run_helper(invocation).await,
        Command::UpgradeRestart => self_upgrade::restart_after_package(invocation).await,
        Command::UpgradeRecover => self_upgrade::recover(invocation).await,
        Command::DialStdio => dial_stdio::run(invocation).await,
        Command::Manual { directory } => Ok(crate::cli::write_manual(directory).map_err(crate::transfer::local_error)?),
        Command::Validate(arguments) => validate::run(arguments, invocation),
        Command::Debug(arguments) => debug::run(arguments, invocation).await,
        Command::Doctor(arguments) => doctor::run(arguments, invocation).await,
        Command::Version(_) => version::run(invocation),
        Command::Completions(arguments) => completions::run(arguments, invocation),
    }
}

/// Prints notes and warnings to standard error. Prints nothing with `-o json`, where they are part of the result.
fn print_remarks(invocation: &Invocation<'_>, remarks: &[Remark]) {
    if !invocation.is_text_output() {
        return;
    }
    for remark in remarks {
        if remark.severity == "warning" {
            crate::terminal::write_stderr(&remark.line());
        } else {
            invocation.note(&remark.line());
        }
    }
}

/// Waits for a change (`--wait`), prints its outcome, and returns any error from the wait. Prints nothing if the
/// outcome is unknown, for example after the connection was lost.
async fn wait_and_show<V: Printable>(
    client: &Client,
    target: &Target,
    deadline: Deadline,
    invocation: &Invocation<'_>,
    view: impl FnOnce(Outcome) -> Result<V, UserError>,
) -> Result<(), Failure> {
    let mut progress = Progress::new(invocation);
    let result = until_running(client, target, deadline, &mut progress).await;
    if let Some(outcome) = outcome(&result) {
        invocation.printer().show(&view(outcome)?)?;
    }
    Ok(result?)
}

/// A deployment or one of its services. An empty `service` means the whole deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceReference {
    pub deployment: String,
    pub service: String,
}

fn parse_service(text: &str) -> Result<ServiceReference, String> {
    match text.split_once('/') {
        Some((deployment, service)) if !deployment.is_empty() && !service.is_empty() && !service.contains('/') => {
            Ok(ServiceReference { deployment: deployment.to_owned(), service: service.to_owned() })
        }
        Some(_) | None => Err(format!("{text:?} must have the form deployment/service")),
    }
}

/// Parses `<deployment>` or `<deployment>/<service>`. The service is empty if it is omitted.
fn parse_deployment_or_service(text: &str) -> Result<ServiceReference, String> {
    if text.contains('/') {
        return parse_service(text);
    }
    if text.is_empty() {
        return Err("the name must not be empty".to_owned());
    }
    Ok(ServiceReference { deployment: text.to_owned(), service: String::new() })
}
