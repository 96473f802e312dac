//! Implements `job`, which lists jobs and their runs, starts a run, and prints its logs.

use std::time::Duration;

use clap::Subcommand;
use jaco_client::Client;
use jaco_proto::v1::{Job, JobRun, RunJobRequest, StatusRequest, StatusResponse};
use jaco_types::{ErrorCode, RunState, UserError};

use super::{NORMAL_TIMEOUT, ServiceReference, parse_deployment_or_service, parse_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::run_log::RunLog;
use crate::status_stream::StatusStream;
use crate::text::{keep_only_colors, one_line};
use crate::view::facts::StartedRun;
use crate::view::job;
use crate::view::log::Line;
use crate::view::simple::Sentence;

/// How often the log of an active run is polled.
const LOG_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Subcommands of `job`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List jobs, or the runs of one job.
    #[command(alias = "ls")]
    List {
        /// A deployment or one of its jobs [default: all].
        #[arg(value_name = "DEPLOYMENT[/JOB]", value_parser = parse_deployment_or_service)]
        target: Option<ServiceReference>,
    },
    /// Run a job now and follow its logs until it finishes.
    Run {
        /// The job.
        #[arg(value_name = "DEPLOYMENT/JOB", value_parser = parse_job)]
        job: ServiceReference,
        /// Start the run and return immediately.
        #[arg(long)]
        no_wait: bool,
    },
    /// Show the logs of a run.
    Logs {
        /// The job.
        #[arg(value_name = "DEPLOYMENT/JOB", value_parser = parse_job)]
        job: ServiceReference,
        /// Run number [default: the latest run].
        #[arg(long, value_name = "N")]
        run: Option<u32>,
        /// Follow the logs until the run finishes.
        #[arg(short, long)]
        follow: bool,
    },
}

fn parse_job(text: &str) -> Result<ServiceReference, String> {
    parse_service(text)
        .map_err(|_| format!("{text:?} must have the form deployment/job; run `jaco job list` to list jobs"))
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match command {
        Command::List { target } => {
            let target = target.clone().unwrap_or_default();
            let status = client.status(job_request(&target), invocation.deadline(NORMAL_TIMEOUT)).await?;
            let listing = if target.service.is_empty() {
                job::list(&status.jobs)
            } else {
                job::runs(find_job(&status, &target)?)
            };
            invocation.printer().show(&listing)
        }
        Command::Run { job, no_wait } => start(&client, job, *no_wait, invocation).await,
        Command::Logs { job, run, follow } => {
            let run =
                print_log(&client, RunSelector { job, number: *run, index: 0, follow: *follow }, invocation).await?;
            if run.host.is_none() {
                invocation.note(&format!("Note: run {} has no container, so it has no logs", run.number));
            }
            Ok(())
        }
    }
}

async fn start(
    client: &Client,
    job: &ServiceReference,
    no_wait: bool,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let job_request = RunJobRequest { deployment: job.deployment.clone(), job: job.service.clone(), request_id: None };
    let started = client.run_job(job_request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let name = format!("run {} of {}/{}", started.number, job.deployment, job.service);
    if no_wait {
        return invocation.printer().show(&Sentence::new(
            format!("Started {name}."),
            started.number,
            &StartedRun { run: started.number },
        ));
    }
    invocation.note(&format!("Started {name}. It keeps running if you stop waiting."));
    let run = print_log(
        client,
        RunSelector { job, number: Some(started.number), index: started.index, follow: true },
        invocation,
    )
    .await?;
    if run.state != RunState::Succeeded.as_str() {
        return Err(UserError::new(ErrorCode::JobFailed, format!("{name} failed: {}", run.reason))
            .with("run", run.number)
            .into());
    }
    invocation.note(&format!("Run {} succeeded.", run.number));
    Ok(())
}

/// Requests the status of the whole deployment, because the job may belong to an aborted revision.
fn job_request(job: &ServiceReference) -> StatusRequest {
    StatusRequest { deployment: job.deployment.clone(), service: String::new() }
}

fn find_job<'a>(
    status: &'a StatusResponse,
    ServiceReference { deployment, service }: &ServiceReference,
) -> Result<&'a Job, UserError> {
    let found = status.jobs.iter().find(|job| job.name == *service);
    found.ok_or_else(|| {
        UserError::new(
            ErrorCode::UnknownService,
            format!("job {service} not found in {deployment}; run `jaco job list {deployment}` to list its jobs"),
        )
    })
}

/// The run whose log is printed.
struct RunSelector<'a> {
    job: &'a ServiceReference,
    number: Option<u32>,
    /// A status older than this Raft index does not include the run yet.
    index: u64,
    follow: bool,
}

/// Prints a run's log. Returns the run's state as it was before the last log read.
async fn print_log(
    client: &Client,
    mut selector: RunSelector<'_>,
    invocation: &Invocation<'_>,
) -> Result<JobRun, Failure> {
    let mut statuses = StatusStream::new(client, job_request(selector.job));
    let mut log = RunLog::default();
    let mut printer = invocation.printer();
    let deadline = invocation.deadline_if_given();
    let mut last_reason = String::new();
    loop {
        let status = deadline.limit(statuses.next(Some(LOG_POLL_INTERVAL))).await;
        let status = status.ok_or_else(|| {
            UserError::new(ErrorCode::WaitTimeout, "timed out waiting for the run; it continues in the cluster")
        })??;
        if status.index < selector.index {
            continue;
        }
        let job = find_job(&status, selector.job)?;
        let run = job.runs.iter().rfind(|run| selector.number.is_none_or(|number| run.number == number)).ok_or_else(
            || {
                UserError::new(
                    ErrorCode::ReplicaNotFound,
                    format!(
                        "run not found; run `jaco job list {}/{}` to list the retained runs",
                        job.deployment, job.name
                    ),
                )
            },
        )?;
        selector.number = Some(run.number);
        let warning = log
            .read(client, job, run, |line| {
                printer.item(&Line { line: keep_only_colors(&line.line), ..Line::from(line) })
            })
            .await?;
        warning.inspect(|warning| invocation.warn(warning));
        if run.ended_at_ms.is_some() || !selector.follow {
            return Ok(run.clone());
        }
        if std::mem::replace(&mut last_reason, run.reason.clone()) != run.reason && !run.reason.is_empty() {
            invocation.note(&one_line(&format!("The run is pending: {}", run.reason)));
        }
    }
}
