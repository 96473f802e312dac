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
