//! Follows a Git run and the rollout that it starts, for `--wait`.

use std::time::{Duration, Instant};

use jaco_client::Client;
use jaco_proto::v1::{GetGitRunsRequest, GitRun, GitRuns, StatusRequest};
use jaco_types::{ErrorCode, UserError};

use crate::command::{NORMAL_TIMEOUT, WAIT_TIMEOUT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Progress;
use crate::terminal::write_stderr_verbatim;
use crate::text::{keep_only_colors, one_line};
use crate::wait::{Target, until_running};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this long, a source's failure is no longer that of an earlier poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(25);

/// Waits until a run after the one with this number has been applied and rolled out.
pub(super) async fn until_deployed(
    client: &Client,
    name: &str,
    after: u64,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let timed_out = || {
        let text = format!("timed out, but the cluster keeps trying; see `jaco git show {name}`");
        UserError::new(ErrorCode::WaitTimeout, text)
    };
    let run =
        invocation.deadline_if_given().limit(follow(client, name, after, invocation)).await.ok_or_else(timed_out)??;
    let Some(revision) = run.revision else {
        let text = format!("commit {:.8} was not applied: {}", run.commit, run.error);
        return Err(UserError::new(ErrorCode::GitFailed, text).with("commit", run.commit).into());
    };
    let request = StatusRequest { deployment: name.to_owned(), service: String::new() };
    let status = client.status(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    // The outcome is that of the latest change, which is this run's even if the rollout has been aborted since.
    let attempt = status.deployments.first().map_or(0, |deployment| deployment.attempt);
    let target = Target { deployment: name.to_owned(), revision, attempt, index: status.index };
    Ok(until_running(client, &target, invocation.deadline(WAIT_TIMEOUT), &mut Progress::new(invocation)).await?)
}

/// Prints the log of the next run, and returns the run when it has finished.
async fn follow(client: &Client, name: &str, after: u64, invocation: &Invocation<'_>) -> Result<GitRun, UserError> {
    let (started_at, mut last_failure, mut printed) = (Instant::now(), String::new(), String::new());
    loop {
        let request = GetGitRunsRequest { deployment: name.to_owned(), number: 0 };
        let GitRuns { runs, log, failure } = client.git_runs(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
        if let Some(run) = runs.into_iter().next().filter(|run| run.number > after) {
            let complete = log.get(..log.rfind('\n').map_or(0, |end| end + 1)).unwrap_or_default();
            if !complete.is_empty() && invocation.shows_notes() {
                unprinted(&printed, complete).lines().for_each(|line| write_stderr_verbatim(&keep_only_colors(line)));
                printed = complete.to_owned();
            }
            if run.revision.is_some() || (run.result == "failed" && !run.is_sync_requested) {
                return Ok(run);
            }
        }
        // A new source fails until its deploy key has been added.
        let lacks_key = after == 0 && !failure.contains("has no branch");
        if !failure.is_empty() && started_at.elapsed() > if lacks_key { WAIT_TIMEOUT } else { POLL_TIMEOUT } {
            return Err(UserError::new(ErrorCode::GitFailed, format!("cannot fetch the branch: {failure}")));
        }
        if !failure.is_empty() && failure != last_failure {
            invocation.note(&one_line(&format!("Waiting for the repository: {failure}")));
        }
        last_failure = failure;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the new part of a log, whose first lines may have been dropped since it was last printed.
fn unprinted<'a>(printed: &str, log: &'a str) -> &'a str {
    let starts = std::iter::once(0).chain(printed.match_indices('\n').map(|(end, _)| end + 1));
    starts.filter_map(|start| printed.get(start..)).find_map(|overlap| log.strip_prefix(overlap)).unwrap_or(log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_printed_once_although_the_log_loses_its_start() {
        assert_eq!(unprinted("", "a\n"), "a\n");
        assert_eq!(unprinted("a\na\n", "a\na\na\n"), "a\n");
        assert_eq!(unprinted("a\nb\n", "b\nc\n"), "c\n");
        assert_eq!(unprinted("a\nb\n", "x\n"), "x\n");
    }
}
