//! Keeps the redirects of the containers up to date, and reports when that fails.

use std::sync::Arc;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use super::in_containers::{Failures, limited};
use crate::error::LoopError;
use crate::redirector::Redirector;
use crate::shared::Shared;

pub(super) struct Pass {
    shared: Arc<Shared>,
    redirector: Arc<Redirector>,
    failures: Failures,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, redirector: Arc<Redirector>) -> Self {
        Pass { shared, redirector, failures: Failures::new(NetworkProblem::Redirects) }
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let Some(result) = limited(context, self.redirector.apply()).await else { return Ok(()) };
        let result = result.map_err(LoopError::Redirects);
        self.failures.note(&self.shared, &result);
        result
    }
}
