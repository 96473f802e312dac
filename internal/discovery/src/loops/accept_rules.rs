//! Keeps the accept rules in the chains of the engine and of ufw, and reports a firewall that they cannot open.

use std::sync::Arc;

use jaco_runtime::{NetworkProblem, NetworkStatus};
use jaco_task::{LoopBody, TaskContext};

use crate::error::{HelperError, LoopError};
use crate::helper::Request;
use crate::host::Host;
use crate::shared::Shared;

const FIREWALLD: &str = "firewalld may drop the traffic between nodes, unless you have run: firewall-cmd --permanent --zone=trusted \
                         --add-interface=jaco0 && firewall-cmd --reload";

pub(super) struct Pass {
    pub(super) shared: Arc<Shared>,
    pub(super) host: Arc<Host>,
}

impl Pass {
    /// Reports how the attempt to write the rules has ended.
    async fn conclude(&self, mut failure: Option<HelperError>) -> Result<(), LoopError> {
        // An engine that uses nftables has no chains in iptables that would need the rules.
        if failure.is_some() && self.shared.options.engine.uses_nftables().await == Ok(true) {
            failure = None;
        }
        let failure = failure.map(LoopError::AcceptRules);
        let has_peers = !self.host.peers.borrow().is_empty();
        let firewalld_may_drop = has_peers && self.host.has_firewalld();
        self.shared.report(NetworkProblem::HostFirewall, problem(failure.as_ref(), firewalld_may_drop).as_deref());
        failure.map_or(Ok(()), Err)
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, _context: &TaskContext) -> Result<(), LoopError> {
        // The rules rely on our table.
        if !is_isolated(self.shared.status.borrow().as_ref()) {
            return Ok(());
        }
        let failure = self.shared.helper.call(Request::EnsureAcceptRules).await.err();
        self.conclude(failure).await
    }
}

fn is_isolated(status: Option<&NetworkStatus>) -> bool {
    status.is_some_and(|status| !status.problems.contains_key(&NetworkProblem::Isolation))
}

/// The status has room for one reason. A failure comes first, because firewalld may already let the traffic pass.
fn problem(failure: Option<&LoopError>, firewalld_may_drop: bool) -> Option<String> {
    if let Some(failure) = failure {
        return Some(failure.to_string());
    }
    firewalld_may_drop.then(|| FIREWALLD.to_owned())
}

// These tests make no whole pass, which would run the `iptables` of the host.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::loops::testing::{TestNode, failure};

    const REFUSED: &str = "the engine's rules may drop the traffic between nodes: no chain";

    fn pass(node: &TestNode) -> Pass {
        Pass { shared: Arc::clone(&node.shared), host: Arc::clone(&node.host) }
    }

    fn refusal() -> HelperError {
        HelperError::Failed("no chain".to_owned())
    }

    #[test]
    fn the_rules_wait_for_the_firewall_and_for_nothing_else() {
        let with = |problem: NetworkProblem| NetworkStatus {
            problems: [(problem, "broken".to_owned())].into(),
            reconnections: 0,
        };
        assert!(!is_isolated(None));
        assert!(!is_isolated(Some(&with(NetworkProblem::Isolation))));
        assert!(is_isolated(Some(&with(NetworkProblem::Mesh))));
    }

    #[tokio::test]
    async fn a_failure_is_reported_until_the_rules_are_written() {
        let node = TestNode::isolated();
        let pass = pass(&node);
        assert_eq!(failure(pass.conclude(Some(refusal())).await).as_deref(), Some(REFUSED));
        assert_eq!(node.reported(NetworkProblem::HostFirewall).as_deref(), Some(REFUSED));
        assert_eq!(failure(pass.conclude(None).await), None);
        assert_eq!(node.reported(NetworkProblem::HostFirewall), None);
    }

    #[tokio::test]
    async fn a_failure_does_not_count_when_the_engine_says_that_it_uses_nftables() {
        let node = TestNode::isolated();
        let pass = pass(&node);
        node.engine.state().uses_nftables = true;
        assert_eq!(failure(pass.conclude(Some(refusal())).await), None);
        assert_eq!(node.reported(NetworkProblem::HostFirewall), None);
        node.engine.go_down(false);
        assert_eq!(failure(pass.conclude(Some(refusal())).await).as_deref(), Some(REFUSED));
    }

    #[test]
    fn firewalld_is_named_only_while_nothing_has_failed() {
        assert_eq!(problem(None, true).as_deref(), Some(FIREWALLD));
        assert_eq!(problem(Some(&LoopError::AcceptRules(refusal())), true).as_deref(), Some(REFUSED));
    }
}
