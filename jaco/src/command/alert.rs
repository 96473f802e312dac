//! Implements `alert`, which manages alert targets and silences.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use jaco_proto::v1::{AddAlertTargetRequest, ListRequest, RemoveRequest, SilenceAlertsRequest, TestAlertsRequest};
use jaco_types::{ErrorCode, UserError};

use super::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::secret::{read_file, read_value};
use crate::text::parse_duration;
use crate::view::alert;

/// Default timeout for `alert test`. A mail server can take 40 s.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Subcommands of `alert`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a target, reading its URL from a prompt or a pipe.
    Add(AddArguments),
    /// List targets, firing alerts and silences.
    #[command(alias = "ls")]
    List,
    /// Remove a target.
    #[command(alias = "rm")]
    Remove {
        /// Target name, as shown by `jaco alert list`.
        #[arg(value_name = "TARGET")]
        name: String,
    },
    /// Send a test message.
    Test {
        /// Target name, as shown by `jaco alert list` [default: all].
        #[arg(value_name = "TARGET")]
        name: Option<String>,
    },
    /// Silence alerts temporarily.
    Silence {
        /// Node, deployment[/service], route or problem kind [default: all].
        subject: Option<String>,
        /// Duration of the silence, at most 30d.
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_silence_duration, default_value = "1h")]
        length: Duration,
        /// End the silence now.
        #[arg(long, conflicts_with = "length")]
        end: bool,
    },
}

/// Arguments of `alert add`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
What to enter for each kind:
  slack, discord, webhook   the webhook URL
  ntfy        https://ntfy.sh/TOPIC, with USER:PASSWORD@ or :TOKEN@ if needed
  telegram    the bot token
  mail        smtp://USER:PASSWORD@HOST (STARTTLS, 587) or smtps://… (465)
  heartbeat   a URL to call every minute while the cluster has a leader")]
pub struct AddArguments {
    /// The kind of target, from the list below.
    #[arg(value_name = "KIND", hide_possible_values = true)]
    service: Service,
    /// Catches a URL passed as an argument, which the parser's error would otherwise echo.
    #[arg(hide = true)]
    misplaced_url: Option<crate::secret::Secret>,
    /// Target name [default: the kind].
    #[arg(long)]
    name: Option<String>,
    /// Read the URL from this file.
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Telegram chat ID.
    #[arg(long, value_name = "ID", allow_negative_numbers = true, required_if_eq("service", "telegram"))]
    chat: Option<String>,
    /// Mail sender address.
    #[arg(long, value_name = "ADDRESS", required_if_eq("service", "mail"))]
    from: Option<String>,
    /// Mail recipient address (repeatable).
    #[arg(long, value_name = "ADDRESS", required_if_eq("service", "mail"))]
    to: Vec<String>,
    /// Also trust the CA certificates in this PEM file.
    #[arg(long, value_name = "PATH")]
    roots: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Service {
    Slack,
    Discord,
    Ntfy,
    Telegram,
    #[value(alias = "email")]
    Mail,
    Webhook,
    Heartbeat,
}

impl Service {
    /// Returns the kind's API name and the prompt for its secret.
    fn name_and_prompt(self) -> (&'static str, &'static str) {
        match self {
            Service::Slack => ("slack", "Webhook URL"),
            Service::Discord => ("discord", "Webhook URL"),
            Service::Ntfy => ("ntfy", "Topic URL"),
            Service::Telegram => ("telegram", "Bot token"),
            Service::Mail => ("mail", "Server URL (smtp://USER:PASSWORD@HOST)"),
            Service::Webhook => ("webhook", "Webhook URL"),
            Service::Heartbeat => ("heartbeat", "URL to call every minute"),
        }
    }
}

fn parse_silence_duration(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|length| length.as_secs() > 0)
        .ok_or_else(|| "the duration must be at least 1s; use --end to end a silence".to_owned())
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match command {
        Command::Add(arguments) => {
            let request = add_request(arguments).await?;
            invocation
                .printer()
                .show(&alert::added(client.alert_add(request, invocation.deadline(SHORT_TIMEOUT)).await?))
        }
        Command::List => {
            let list = client.alert_list(ListRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
            invocation.printer().show(&alert::AlertList::from(list))
        }
        Command::Remove { name } => {
            let request = RemoveRequest { name: name.clone(), request_id: None };
            invocation
                .printer()
                .show(&alert::removed(client.alert_remove(request, invocation.deadline(SHORT_TIMEOUT)).await?.name))
        }
        Command::Test { name } => {
            let request = TestAlertsRequest { name: name.clone().unwrap_or_default() };
            let response = client.alert_test(request, invocation.deadline(TEST_TIMEOUT)).await?;
            let failure = alert::test_failure(&response);
            invocation.printer().show(&alert::test_results(response))?;
            failure.map_or(Ok(()), |error| Err(error.into()))
        }
        Command::Silence { subject, length, end } => {
            let length_ms = if *end { 0 } else { u64::try_from(length.as_millis()).unwrap_or(u64::MAX) };
            let request =
                SilenceAlertsRequest { subject: subject.clone().unwrap_or_default(), length_ms, request_id: None };
            invocation
                .printer()
                .show(&alert::silenced(client.alert_silence(request, invocation.deadline(SHORT_TIMEOUT)).await?))
        }
    }
}

async fn add_request(arguments: &AddArguments) -> Result<AddAlertTargetRequest, UserError> {
    let (service, prompt) = arguments.service.name_and_prompt();
    if arguments.misplaced_url.is_some() {
        let text = format!(
            "the URL is a secret and cannot be passed as an argument; run `jaco alert add {service}` and enter it \
             at the prompt, or use a pipe or --file. To name the target, use --name"
        );
        return Err(UserError::new(ErrorCode::Usage, text));
    }
    let roots = arguments.roots.as_deref().map(read_file).transpose()?;
    Ok(AddAlertTargetRequest {
        name: arguments.name.clone().unwrap_or_else(|| service.to_owned()),
        service: service.to_owned(),
        url: String::from_utf8_lossy(&read_value(arguments.file.clone(), prompt).await?).into_owned(),
        chat: arguments.chat.clone().unwrap_or_default(),
        from: arguments.from.clone().unwrap_or_default(),
        to: arguments.to.clone(),
        roots: roots.unwrap_or_default(),
        request_id: None,
    })
}
