//! Maintains the accept rules in the Docker and ufw chains. Also reports firewalld, which ignores these rules, and
//! firewall reloads that have deleted Docker's chains.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_runtime::{NetworkProblem, NetworkStatus};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{ENGINE_FIREWALL_DETAIL, NodeStatus};
use tokio::time::Instant;

use crate::error::{HelperError, LoopError};
use crate::helper::{Outcome, Request};
use crate::host::Host;
use crate::shared::Shared;

const FIREWALLD: &str = "firewalld may drop traffic between nodes, unless you have run: firewall-cmd --permanent \
                         --zone=trusted --add-interface=jaco0 && firewall-cmd --reload";

const CHAINS_LOST: &str = "a firewall reload deleted Docker's iptables chains, so networks cannot be created; run \
                           `systemctl restart docker`, which restarts the containers unless `live-restore` is \
                           enabled";
/// The poll interval while Docker's chains are missing. No event signals that Docker has recreated them.
const CHAINS_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    /// Whether Docker's iptables chain has been seen. It never exists if Docker uses nftables or no firewall at all.
    had_engine_chain: bool,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        // Restarting jacod does not restore the chain, so carry over a problem that the node status already reports.
        let view = shared.options.store.view();
        let status = view.get::<NodeStatus>(&shared.options.node.to_string());
        let had_engine_chain = status.is_some_and(|status| status.details.contains_key(ENGINE_FIREWALL_DETAIL));
        Pass { shared, host, had_engine_chain }
    }

    /// Returns whether the chain has gone missing.
    fn record_engine_chain(&mut self, exists: bool) -> bool {
        self.had_engine_chain |= exists;
        let is_lost = self.had_engine_chain && !exists;
        self.shared.report(NetworkProblem::EngineFirewall, is_lost.then_some(CHAINS_LOST));
        is_lost
    }

    /// Reports the result of writing the rules.
    async fn finish_pass(&self, mut failure: Option<HelperError>) -> Result<(), LoopError> {
        // With its nftables backend, Docker has no iptables chains that need the rules.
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

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        // Add the rules only after JACO's own nftables table is applied, because it filters the packets that they
        // accept.
        if !is_isolated(self.shared.status.borrow().as_ref()) {
            return Ok(());
        }
        if let Ok(found) = self.shared.helper.call(Request::FindEngineChain).await {
            let exists = found == Outcome::Done;
            if !exists && self.had_engine_chain && self.shared.options.engine.uses_nftables().await == Ok(true) {
                self.had_engine_chain = false;
            }
            if self.record_engine_chain(exists) {
                context.run_again_at(Instant::now() + CHAINS_INTERVAL);
            }
        }
        let mut failure = self.shared.helper.call(Request::EnsureAcceptRules).await.err();
        if *self.host.has_ipv6.borrow() {
            failure = failure.or(self.shared.helper.call(Request::EnsureIpv6AcceptRules).await.err());
        }
        self.shared.has_tried_accept_rules.store(true, Ordering::Relaxed);
        self.finish_pass(failure).await
    }
}

fn is_isolated(status: Option<&NetworkStatus>) -> bool {
    status.is_some_and(|status| !status.problems.contains_key(&NetworkProblem::Isolation))
}

/// Picks the reason to report, because the status has only one per problem. A failure takes precedence over the
/// firewalld warning, since firewalld may already allow the traffic.
fn problem(failure: Option<&LoopError>, firewalld_may_drop: bool) -> Option<String> {
    if let Some(failure) = failure {
        return Some(failure.to_string());
    }
    firewalld_may_drop.then(|| FIREWALLD.to_owned())
}

// These tests do not run a full pass, which would run the host's `iptables`.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::loops::testing::{TestNode, failure};

    const HELPER_FAILED: &str = "Docker's firewall rules may drop traffic between nodes: no chain";

    fn pass(node: &TestNode) -> Pass {
        Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host))
    }

    fn helper_error() -> HelperError {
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
        assert_eq!(failure(pass.finish_pass(Some(helper_error())).await).as_deref(), Some(HELPER_FAILED));
        assert_eq!(node.reported(NetworkProblem::HostFirewall).as_deref(), Some(HELPER_FAILED));
        assert_eq!(failure(pass.finish_pass(None).await), None);
        assert_eq!(node.reported(NetworkProblem::HostFirewall), None);
    }

    #[tokio::test]
    async fn failure_is_ignored_when_docker_uses_nftables() {
        let node = TestNode::isolated();
        let pass = pass(&node);
        node.engine.state().uses_nftables = true;
        assert_eq!(failure(pass.finish_pass(Some(helper_error())).await), None);
        assert_eq!(node.reported(NetworkProblem::HostFirewall), None);
        node.engine.shut_down(false);
        assert_eq!(failure(pass.finish_pass(Some(helper_error())).await).as_deref(), Some(HELPER_FAILED));
    }

    #[test]
    fn docker_chain_is_reported_missing_only_after_it_has_existed() {
        let node = TestNode::isolated();
        let mut pass = pass(&node);
        let reported = [false, true, false, true].map(|exists| {
            pass.record_engine_chain(exists);
            node.reported(NetworkProblem::EngineFirewall).is_some()
        });
        assert_eq!(reported, [false, false, true, false]);
    }

    #[test]
    fn firewalld_is_reported_only_while_nothing_has_failed() {
        assert_eq!(problem(None, true).as_deref(), Some(FIREWALLD));
        assert_eq!(problem(Some(&LoopError::AcceptRules(helper_error())), true).as_deref(), Some(HELPER_FAILED));
    }
}
