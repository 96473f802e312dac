//! Keeps the containers' redirects (DNAT rules for addresses that they resolved earlier and that are now stale) up to
//! date, and reports failures.

use std::sync::Arc;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use super::in_containers::{Failures, run_with_timeout};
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
        let Some(result) = run_with_timeout(context, self.redirector.apply()).await else { return Ok(()) };
        let result = result.map_err(LoopError::Redirects);
        self.failures.record(&self.shared, &result);
        result
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::dns::table::{Client, NameTable};
    use crate::loops::testing::{NO_ENGINE_NO_HELPER, TestNode, failure, failure_of, run_of, stopping};

    /// Returns the name table of a node with one container. The fake engine does not have that container, so a request
    /// enters no namespace.
    fn names() -> NameTable {
        let client = Client {
            container: "web".to_owned(),
            resolver_route: Some((Ipv4Addr::new(10, 244, 0, 2), Ipv4Addr::new(10, 244, 0, 1))),
            ..Client::default()
        };
        NameTable {
            containers: Some(["web".to_owned()].into()),
            running: vec![(run_of("web", 1), Arc::new(client))],
            ..NameTable::default()
        }
    }

    #[tokio::test]
    async fn missing_redirects_are_reported_from_the_second_failure_until_they_are_set() {
        let node = TestNode::isolated();
        node.host.names.send_replace(Arc::new(names()));
        let redirector = Redirector::new(Arc::clone(&node.shared), node.host.names.subscribe());
        let mut pass = Pass::new(Arc::clone(&node.shared), Arc::new(redirector));
        node.engine.shut_down(false);
        assert_eq!(failure(pass.run(&stopping()).await), None, "a stop is no failure");

        let text = format!(
            "a container may keep connecting to the stale address of a replaced container: {NO_ENGINE_NO_HELPER}"
        );
        assert_eq!(failure_of(&mut pass).await.as_ref(), Some(&text));
        assert_eq!(node.reported(NetworkProblem::Redirects), None);
        assert_eq!(failure_of(&mut pass).await.as_ref(), Some(&text));
        assert_eq!(node.reported(NetworkProblem::Redirects), Some(text));
        node.engine.restart();
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(node.reported(NetworkProblem::Redirects), None);
    }
}
