//! Runs a step on several servers at once, and shows the progress of each.

use std::cell::RefCell;

use futures_util::future::join_all;
use jaco_types::UserError;

use super::server::Server;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::{Progress, Step, StepState};

/// One line of progress for each server.
pub struct Steps(RefCell<(Progress, Vec<Step>)>);

impl Steps {
    pub fn new(invocation: &Invocation<'_>) -> Self {
        Steps(RefCell::new((Progress::new(invocation), Vec::new())))
    }

    pub fn show(&self, server: &Server, activity: &str, state: StepState) {
        let (progress, steps) = &mut *self.0.borrow_mut();
        let id = server.destination().to_string();
        steps.retain(|step| step.id != id);
        steps.push(Step { id, activity: activity.to_owned(), detail: None, error_detail: None, state });
        progress.update(steps);
    }

    /// Runs a step to its end on every server, so that one run reports all that must be fixed.
    pub async fn each<T>(
        &self,
        servers: &[&Server],
        activity: &str,
        step: impl AsyncFn(usize, &Server) -> Result<T, UserError>,
    ) -> Result<Vec<T>, Failure> {
        let run = async |(index, server): (usize, &&Server)| {
            self.show(server, activity, StepState::Working);
            step(index, server).await.inspect_err(|_| self.show(server, "failed", StepState::Failed))
        };
        let (mut results, mut errors) = (Vec::new(), Vec::new());
        for result in join_all(servers.iter().enumerate().map(run)).await {
            match result {
                Ok(result) => results.push(result),
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() { Ok(results) } else { Err(Failure::Errors(errors)) }
    }
}
