//! Formats the lists of jobs and job runs.

use std::time::Duration;

use jaco_proto::v1::{Job, JobRun};

use super::facts::{JobFacts, Jobs, RunFacts, Runs};
use super::simple::Listing;
use super::upper;
use crate::table::or_dash;
use crate::text::{age, timestamp, timestamp_seconds};

pub fn list(jobs: &[Job]) -> Listing {
    let row = |job: &Job| {
        let view = JobFacts {
            deployment: job.deployment.clone(),
            name: job.name.clone(),
            pre_deploy: job.pre_deploy,
            schedule: job.schedule.clone(),
            time_zone: job.time_zone.clone(),
            next_run_at: job.next_run_at_ms.map(timestamp),
            runs: job.runs.iter().map(run_view).collect(),
        };
        let when = job.schedule.as_deref().unwrap_or(if job.pre_deploy { "pre_deploy" } else { "manual" });
        let last = job.runs.last().map(|run| upper(&run.state));
        (
            view,
            [
                format!("{}/{}", job.deployment, job.name),
                when.to_owned(),
                or_dash(job.next_run_at_ms.map(timestamp_seconds)),
                or_dash(last),
            ],
        )
    };
    let reasons = jobs.iter().filter_map(|job| reason(job, job.runs.last()?));
    Listing::new(|jobs| Jobs { jobs }, ["JOB", "WHEN", "NEXT_RUN", "LAST_RUN"], jobs.iter().map(row))
        .with_notes(reasons)
}

pub fn runs(job: &Job) -> Listing {
    let row = |run: &JobRun| {
        let duration = run.ended_at_ms.map(|ended| age(Duration::from_millis(ended.saturating_sub(run.created_at_ms))));
        (
            run_view(run),
            [
                run.number.to_string(),
                upper(&run.state),
                run.trigger.clone(),
                timestamp_seconds(run.created_at_ms),
                or_dash(duration),
                or_dash(run.host.as_ref()),
            ],
        )
    };
    let newest_first = || job.runs.iter().rev();
    Listing::new(|runs| Runs { runs }, ["RUN", "STATE", "TRIGGER", "CREATED", "TOOK", "NODE"], newest_first().map(row))
        .with_notes(newest_first().filter_map(|run| reason(job, run)))
}

/// Returns whether a run has failed, and why it failed or is waiting.
pub fn reason(job: &Job, run: &JobRun) -> Option<(bool, String)> {
    (!run.reason.is_empty()).then(|| {
        (run.ended_at_ms.is_some(), format!("job {}/{}, run {}: {}", job.deployment, job.name, run.number, run.reason))
    })
}

fn run_view(run: &JobRun) -> RunFacts {
    RunFacts {
        number: run.number,
        state: run.state.clone(),
        trigger: run.trigger.clone(),
        revision: run.revision,
        reason: run.reason.clone(),
        host: run.host.clone(),
        replica_id: run.replica_id.clone(),
        created_at: timestamp(run.created_at_ms),
        ended_at: run.ended_at_ms.map(timestamp),
    }
}
