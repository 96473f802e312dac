//! Applies a timeout to the control loop passes that set routes or firewall rules inside containers, and reports their
//! failures.

use std::time::Duration;

use jaco_runtime::NetworkProblem;
use jaco_task::TaskContext;

use crate::error::{ContainerError, HelperError, LoopError};
use crate::shared::Shared;

/// The watchdog would consider a much longer pass hung. The next pass continues the work.
const PASS_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs one pass with a timeout. Returns `None` if the daemon shuts down first.
pub(super) async fn run_with_timeout(
    context: &TaskContext,
    work: impl Future<Output = Result<(), HelperError>>,
) -> Option<Result<(), ContainerError>> {
    let outcome = context.shutdown.run_until_cancelled(tokio::time::timeout(PASS_TIMEOUT, work)).await?;
    Some(match outcome {
        Ok(finished) => finished.map_err(ContainerError::Helper),
        Err(elapsed) => Err(ContainerError::TimedOut(elapsed)),
    })
}

/// Reports a problem while consecutive passes fail. A single failure is not reported, because the container may have
/// just stopped.
pub(super) struct Failures {
    problem: NetworkProblem,
    has_failed: bool,
}

impl Failures {
    pub(super) fn new(problem: NetworkProblem) -> Self {
        Failures { problem, has_failed: false }
    }

    /// Records the result of a pass.
    pub(super) fn record(&mut self, shared: &Shared, result: &Result<(), LoopError>) {
        let has_failed_before = std::mem::replace(&mut self.has_failed, result.is_err());
        let repeated = if has_failed_before { result.as_ref().err() } else { None };
        shared.report(self.problem, repeated.map(ToString::to_string).as_deref());
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::loops::testing::{TestNode, failure, stopping};

    async fn endless() -> Result<(), HelperError> {
        std::future::pending().await
    }

    #[tokio::test(start_paused = true)]
    async fn pass_ends_on_timeout_or_shutdown() {
        let began = Instant::now();
        assert!(run_with_timeout(&stopping(), endless()).await.is_none());
        let outcome = run_with_timeout(&TaskContext::standalone("network"), endless()).await.unwrap();
        assert_eq!(failure(outcome).as_deref(), Some("deadline has elapsed"));
        assert_eq!(began.elapsed().as_secs(), 20);
    }

    #[test]
    fn only_failures_in_a_row_are_reported() {
        let node = TestNode::isolated();
        let mut failures = Failures::new(NetworkProblem::Redirects);
        let reported = [true, false, true, true, true, false, true].map(|has_failed| {
            let error = LoopError::Redirects(ContainerError::Helper(HelperError::Failed("refused".to_owned())));
            let result = if has_failed { Err(error) } else { Ok(()) };
            failures.record(&node.shared, &result);
            node.reported(NetworkProblem::Redirects).is_some()
        });
        assert_eq!(reported, [false, false, false, true, true, false, false]);
    }
}
