//! Keeps the redirects of the containers up to date, and reports when that fails.

use std::sync::Arc;
use std::time::Duration;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use crate::redirector::Redirector;
use crate::shared::Shared;

/// A longer pass would count as hanging. The next one continues its work.
const PASS_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Pass {
    pub(super) shared: Arc<Shared>,
    pub(super) redirector: Arc<Redirector>,
    pub(super) has_failed: bool,
}

impl LoopBody for Pass {
    type Error = String;

    async fn run(&mut self, context: &TaskContext) -> Result<(), String> {
        let work = tokio::time::timeout(PASS_LIMIT, self.redirector.apply());
        let Some(result) = context.shutdown.run_until_cancelled(work).await else { return Ok(()) };
        let result = match result {
            Ok(finished) => finished.map_err(|error| error.to_string()),
            Err(elapsed) => Err(elapsed.to_string()),
        };
        let result = result.map_err(|reason| format!("a container may keep dialling a replaced one: {reason}"));
        // One failure is not reported: the container may have ended just then.
        let has_failed_before = std::mem::replace(&mut self.has_failed, result.is_err());
        let problem = if has_failed_before { result.as_ref().err() } else { None };
        self.shared.report(NetworkProblem::Redirects, problem.map(String::as_str));
        result
    }
}
