//! `sandbox`: creates, enters and ends sandboxes.

use std::time::Duration;

use clap::{Args, Subcommand};
use jaco_proto::v1::{
    CreateSandboxRequest, ExecStart, ExtendSandboxRequest, ListSandboxesRequest, SandboxRequest, SandboxVariables,
};
use jaco_types::{ErrorCode, UserError};

use super::{NORMAL, cp, exec, logs};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::parse_duration;
use crate::transfer::Place;
use crate::view::sandbox::{Sandbox, SandboxList};

/// A node may have to start a container.
const CREATE: Duration = Duration::from_secs(40);

/// The commands below `sandbox`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a sandbox from a template of jaco.yaml.
    Create(Create),
    /// The sandboxes, and the templates.
    #[command(alias = "ls")]
    List {
        /// Only those of this deployment.
        deployment: Option<String>,
        /// Only those of this owner.
        #[arg(long, value_name = "NAME")]
        owner: Option<String>,
    },
    /// Run a command in a sandbox.
    Exec {
        #[command(flatten)]
        options: exec::Options,
        /// Its id.
        sandbox: String,
        /// The program and its arguments.
        #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Copy files into or out of a sandbox.
    Cp {
        /// A file or directory: PATH, or SANDBOX:PATH, where relative paths begin at /home/user.
        source: String,
        /// The same. An existing directory gets the source as a child, or the content of `SOURCE/.`.
        destination: String,
    },
    /// What the `command` of its template has printed.
    Logs {
        /// Its id.
        sandbox: String,
        /// Go on with new lines.
        #[arg(short, long)]
        follow: bool,
        /// At most this many lines, from the end.
        #[arg(short = 'n', long, value_name = "N")]
        tail: Option<u32>,
    },
    /// Set how long a sandbox lives from now on.
    Extend {
        /// Its id.
        sandbox: String,
        /// Such as 30m or 2h.
        #[arg(value_name = "TIME", value_parser = parse_duration)]
        ttl: Duration,
    },
    /// End sandboxes and delete their files. They stay listed, with their logs, until their time is over.
    Stop {
        /// Their ids.
        #[arg(required = true, value_name = "SANDBOX")]
        sandboxes: Vec<String>,
    },
    /// End sandboxes, delete their files, and forget them.
    #[command(alias = "rm")]
    Remove {
        /// Their ids.
        #[arg(required = true, value_name = "SANDBOX")]
        sandboxes: Vec<String>,
    },
}

/// Arguments of `sandbox create`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  id=$(jaco sandbox create base -q)
  jaco sandbox exec -it $id bash")]
pub struct Create {
    /// Its template [default: the only one].
    #[arg(value_name = "[DEPLOYMENT/]TEMPLATE")]
    template: Option<String>,
    /// How long it lives, such as 10m [default: the template's].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// A variable for its commands; a name alone takes this shell's value. Repeatable.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// A note that lists show; repeatable.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_note)]
    metadata: Vec<(String, String)>,
    /// Its URLs need a token.
    #[arg(long)]
    private: bool,
    /// It reaches nothing, whatever the egress of its template.
    #[arg(long)]
    offline: bool,
    /// Whose it is, and whose limit it counts for [default: you].
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
}

fn parse_note(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write it as KEY=VALUE")
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Create {
    fn request(&self) -> Result<CreateSandboxRequest, UserError> {
        let variable = |text: &String| match text.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => std::env::var(text).map(|value| (text.clone(), value)).map_err(|_| {
                UserError::new(
                    ErrorCode::Usage,
                    format!("-e {text}: this shell has no such variable; write NAME=VALUE"),
                )
            }),
        };
        let named = self.template.as_deref().unwrap_or_default();
        let (deployment, template) = named.split_once('/').unwrap_or(("", named));
        Ok(CreateSandboxRequest {
            deployment: deployment.to_owned(),
            template: template.to_owned(),
            owner: self.owner.clone().unwrap_or_default(),
            ttl_ms: self.ttl.map(millis),
            variables: Some(SandboxVariables { values: self.env.iter().map(variable).collect::<Result<_, _>>()? }),
            metadata: self.metadata.iter().cloned().collect(),
            is_private: self.private,
            is_offline: self.offline,
            ..CreateSandboxRequest::default()
        })
    }
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let deadline = invocation.deadline(NORMAL);
    match command {
        Command::Create(create) => {
            let request = create.request()?;
            let created = invocation.connect().await?.sandbox_create(request, invocation.deadline(CREATE)).await?;
            invocation.printer().show(&Sandbox::from(created))
        }
        Command::List { deployment, owner } => {
            let deployment = deployment.clone().unwrap_or_default();
            let owner = owner.clone().unwrap_or_default();
            let listed =
                invocation.connect().await?.sandbox_list(ListSandboxesRequest { deployment, owner }, deadline).await?;
            invocation.printer().show(&SandboxList::from(listed))
        }
        Command::Exec { options, sandbox, command } => {
            let start = ExecStart { target: sandbox.clone(), command: command.clone(), ..ExecStart::default() };
            exec::start(Place::Sandbox, options, start, invocation).await
        }
        Command::Cp { source, destination } => cp::copy(Place::Sandbox, source, destination, invocation).await,
        Command::Logs { sandbox, follow, tail } => logs::of_sandbox(sandbox, *follow, *tail, invocation).await,
        Command::Extend { sandbox, ttl } => {
            let request = ExtendSandboxRequest { id: sandbox.clone(), ttl_ms: millis(*ttl), never_shortens: false };
            invocation
                .printer()
                .show(&Sandbox::from(invocation.connect().await?.sandbox_extend(request, deadline).await?))
        }
        Command::Stop { sandboxes } => end(sandboxes, false, invocation).await,
        Command::Remove { sandboxes } => end(sandboxes, true, invocation).await,
    }
}

/// One that has expired meanwhile must not keep the others running.
async fn end(ids: &[String], forgets: bool, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let mut printer = invocation.printer();
    let mut errors = Vec::new();
    for id in ids {
        let request = SandboxRequest { id: id.clone() };
        let deadline = invocation.deadline(NORMAL);
        let ended = if forgets {
            client.sandbox_remove(request, deadline).await
        } else {
            client.sandbox_stop(request, deadline).await
        };
        match ended {
            Ok(ended) => printer.show(&Sandbox::from(ended))?,
            Err(error) if error.code == ErrorCode::SandboxNotFound => errors.push(error),
            Err(error) => return Err(error.into()),
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Failure::Errors(errors)) }
}
