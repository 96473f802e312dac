//! Implements `git`, which makes deployments follow Git branches.

mod settings;
mod wait;

use std::time::Duration;

use clap::Subcommand;
use jaco_client::Client;
use jaco_proto::v1::{
    self, AddGitSourceRequest, GetGitRunsRequest, ListRequest, RemoveRequest, SetGitSourceRequest, SyncGitRequest,
};
use jaco_types::{ErrorCode, UserError};

use self::settings::Settings;
use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::git::{self, GitLog, GitSource};

/// Longer than the node waits for the Git server.
const ADD_TIMEOUT: Duration = Duration::from_secs(45);

/// Subcommands of `git`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Deploy a branch now, and whenever it changes.
    #[command(after_help = "\
\
Examples:
  jaco git add https://git.example.org/acme/shop.git --wait
  jaco git add git@git.example.org:acme/shop.git --env-file .env
  jaco git add URL --branch next --name shop-staging --previews 'feature/*'")]
    Add {
        /// The repository. With an SSH URL, JACO generates a deploy key.
        url: String,
        /// Deploy under this name [default: the repository's name].
        #[arg(long)]
        name: Option<String>,
        /// Wait until the first commit is running.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change the settings or secret files of a source.
    Set {
        /// The deployment.
        name: String,
        /// Stop deploying new commits.
        #[arg(long)]
        pause: bool,
        /// Deploy new commits again.
        #[arg(long, conflicts_with = "pause")]
        resume: bool,
        /// Remove this secret file (repeatable).
        #[arg(long, value_name = "PATH")]
        remove_secret_file: Vec<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// List the sources and their latest commits.
    #[command(alias = "ls")]
    List,
    /// Show a source's settings, deploy key, webhook and runs.
    Show {
        /// The deployment.
        name: String,
    },
    /// Show the build log of a commit.
    Logs {
        /// The deployment or preview.
        name: String,
        /// The run, as listed by `git show` [default: the latest].
        #[arg(long, value_name = "NUMBER")]
        run: Option<u64>,
    },
    /// Apply the head of the branch now, even if it was applied before.
    Sync {
        /// The deployment or preview.
        name: String,
        /// Wait until the commit is running.
        #[arg(long)]
        wait: bool,
    },
    /// Stop following a branch; the deployment keeps running.
    #[command(alias = "rm")]
    Remove {
        /// The deployment.
        name: String,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = || invocation.deadline(NORMAL_TIMEOUT);
    match command {
        Command::Add { url, name, wait, settings } => {
            let (url, name, settings) = (url.clone(), name.clone().unwrap_or_default(), Some(settings.read().await?));
            let request = AddGitSourceRequest { url, name, settings, request_id: None };
            let source = GitSource::from(client.git_add(request, invocation.deadline(ADD_TIMEOUT)).await?);
            invocation.printer().show(&source)?;
            if source.deploy_key.is_some() {
                invocation.note("\nAdd the deploy key to the repository; read access is enough.");
            }
            if !wait {
                invocation.note(&format!("To see the progress, run `jaco git show {}`.", source.name));
                return Ok(());
            }
            wait::until_deployed(&client, &source.name, 0, invocation).await
        }
        Command::Set { name, pause, resume, remove_secret_file, settings } => {
            let is_paused = (*pause || *resume).then_some(*pause);
            let removed_secret_files = remove_secret_file.clone();
            let settings = v1::GitSettings { is_paused, removed_secret_files, ..settings.read().await? };
            if settings == v1::GitSettings::default() {
                return Err(UserError::new(ErrorCode::Usage, "nothing to change; see `jaco git set --help`").into());
            }
            let request = SetGitSourceRequest { name: name.clone(), settings: Some(settings), request_id: None };
            let text = match client.git_set(request, deadline()).await?.is_paused {
                true => format!("Updated {name}, which is paused."),
                false => {
                    format!("Updated {name}. To apply it now, run `jaco git sync` with {name} or one of its previews.")
                }
            };
            invocation.printer().show(&git::sentence(name, &text))
        }
        Command::List => invocation.printer().show(&git::list(client.git_list(ListRequest {}, deadline()).await?)),
        Command::Show { name } => show(&client, name, invocation).await,
        Command::Logs { name, run } => {
            let request = GetGitRunsRequest { deployment: name.clone(), number: run.unwrap_or(0) };
            let v1::GitRuns { runs, log, failure } = client.git_runs(request, deadline()).await?;
            if !failure.is_empty() {
                invocation.warn(&format!("new commits cannot be fetched: {failure}"));
            } else if runs.is_empty() {
                invocation.note("No commit has been fetched yet.");
            }
            let run = runs.into_iter().find(|stored| run.is_none_or(|number| stored.number == number));
            invocation.printer().show(&GitLog { run: run.map(Into::into), log })
        }
        Command::Sync { name, wait } => {
            let synced =
                client.git_sync(SyncGitRequest { deployment: name.clone(), request_id: None }, deadline()).await?;
            if !wait {
                let text = format!("Requested a run for {name}. To see its progress, run `jaco git logs {name}`.");
                return invocation.printer().show(&git::sentence(name, &text));
            }
            wait::until_deployed(&client, name, synced.last_number, invocation).await?;
            invocation.printer().show(&git::sentence(name, &format!("{name} runs the head of its branch.")))
        }
        Command::Remove { name } => {
            client.git_remove(RemoveRequest { name: name.clone(), request_id: None }, deadline()).await?;
            let text =
                format!("{name} no longer follows a branch. Nothing was stopped, and any previews expire in 3 days.");
            invocation.printer().show(&git::sentence(name, &text))
        }
    }
}

async fn show(client: &Client, name: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let request = GetGitRunsRequest { deployment: name.to_owned(), number: 0 };
    let mut runs = client.git_runs(request, invocation.deadline(NORMAL_TIMEOUT)).await?.runs;
    let sources = client.git_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?.sources;
    let is_meant = |source: &v1::GitSource| source.name == name || source.runs.iter().any(|run| run.deployment == name);
    let not_found = || UserError::new(ErrorCode::GitSourceNotFound, format!("no access to the source of {name}"));
    let source = sources.into_iter().find(is_meant).ok_or_else(not_found)?;
    runs.extend(source.runs.iter().filter(|run| run.deployment != name).cloned());
    invocation.printer().show(&GitSource::from(v1::GitSource { runs, ..source }))
}
