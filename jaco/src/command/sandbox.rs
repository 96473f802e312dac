//! Implements `sandbox`, which creates sandboxes, runs commands in them, and stops them.

use std::time::Duration;

use clap::{Args, Subcommand};
use jaco_proto::v1::{
    CreateSandboxRequest, ExecStart, ExtendSandboxRequest, ListSandboxesRequest, SandboxRequest, SandboxVariables,
};
use jaco_types::{ErrorCode, UserError};

use super::{NORMAL_TIMEOUT, cp, exec, logs};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::parse_duration;
use crate::transfer::TargetKind;
use crate::view::sandbox::{Sandbox, SandboxList};

/// Default timeout for `sandbox create`. A node may have to start a container.
const CREATE_TIMEOUT: Duration = Duration::from_secs(40);

/// Subcommands of `sandbox`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a sandbox from a template in jaco.yaml.
    Create(Create),
    /// List sandboxes and templates.
    #[command(alias = "ls")]
    List {
        /// Only list sandboxes of this deployment.
        deployment: Option<String>,
        /// Only list sandboxes of this owner.
        #[arg(long, value_name = "NAME")]
        owner: Option<String>,
    },
    /// Run a command in a sandbox.
    Exec {
        #[command(flatten)]
        options: exec::Options,
        /// Sandbox ID.
        sandbox: String,
        /// The command and its arguments.
        #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Copy files to or from a sandbox.
    Cp {
        /// File or directory: PATH, or SANDBOX:PATH (relative to /home/user).
        source: String,
        /// Same format. If it is an existing directory, the source is copied into it; `SOURCE/.` copies only the
        /// contents.
        destination: String,
    },
    /// Show the output of the sandbox template's `command`.
    Logs {
        /// Sandbox ID.
        sandbox: String,
        /// Follow log output.
        #[arg(short, long)]
        follow: bool,
        /// Number of lines to show from the end of the log.
        #[arg(short = 'n', long, value_name = "N")]
        tail: Option<u32>,
    },
    /// Set the remaining lifetime of a sandbox.
    Extend {
        /// Sandbox ID.
        sandbox: String,
        /// Lifetime from now, such as 30m or 2h.
        #[arg(value_name = "TIME", value_parser = parse_duration)]
        ttl: Duration,
    },
    /// Stop sandboxes and delete their files. They remain listed, with their logs, until they expire.
    Stop {
        /// Sandbox IDs.
        #[arg(required = true, value_name = "SANDBOX")]
        sandboxes: Vec<String>,
    },
    /// Stop sandboxes, and delete their files and records.
    #[command(alias = "rm")]
    Remove {
        /// Sandbox IDs.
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
    /// Template name [default: the only template].
    #[arg(value_name = "[DEPLOYMENT/]TEMPLATE")]
    template: Option<String>,
    /// Lifetime, such as 10m [default: from the template].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Set an environment variable (repeatable); NAME alone uses the value from the current shell.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Add metadata that is shown in listings (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_metadata)]
    metadata: Vec<(String, String)>,
    /// Require a token to access the sandbox's URLs.
    #[arg(long)]
    private: bool,
    /// Block all outbound traffic, overriding the template's egress.
    #[arg(long)]
    offline: bool,
    /// Owner whose sandbox limit applies [default: your identity].
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
}

fn parse_metadata(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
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
                    format!("-e {text}: this environment variable is not set; use NAME=VALUE"),
                )
            }),
        };
        let template_name = self.template.as_deref().unwrap_or_default();
        let (deployment, template) = template_name.split_once('/').unwrap_or(("", template_name));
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
    let deadline = invocation.deadline(NORMAL_TIMEOUT);
    match command {
        Command::Create(create) => {
            let request = create.request()?;
            let created =
                invocation.connect().await?.sandbox_create(request, invocation.deadline(CREATE_TIMEOUT)).await?;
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
            exec::start(TargetKind::Sandbox, options, start, invocation).await
        }
        Command::Cp { source, destination } => cp::copy(TargetKind::Sandbox, source, destination, invocation).await,
        Command::Logs { sandbox, follow, tail } => logs::run_for_sandbox(sandbox, *follow, *tail, invocation).await,
        Command::Extend { sandbox, ttl } => {
            let request = ExtendSandboxRequest { id: sandbox.clone(), ttl_ms: millis(*ttl), never_shortens: false };
            invocation
                .printer()
                .show(&Sandbox::from(invocation.connect().await?.sandbox_extend(request, deadline).await?))
        }
        Command::Stop { sandboxes } => stop_all(sandboxes, false, invocation).await,
        Command::Remove { sandboxes } => stop_all(sandboxes, true, invocation).await,
    }
}

/// Stops or removes sandboxes. A sandbox that has already expired does not prevent the others from being stopped.
async fn stop_all(ids: &[String], removes: bool, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let mut printer = invocation.printer();
    let mut errors = Vec::new();
    for id in ids {
        let request = SandboxRequest { id: id.clone() };
        let deadline = invocation.deadline(NORMAL_TIMEOUT);
        let ended = if removes {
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
