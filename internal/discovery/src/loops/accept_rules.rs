//! Keeps the accept rules in the chains of the engine and of ufw, and reports a firewall that they cannot open.

use std::sync::Arc;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use crate::helper::Request;
use crate::host::Host;
use crate::shared::Shared;

const FIREWALLD: &str = "firewalld may drop the traffic between nodes, unless you have run: firewall-cmd --permanent --zone=trusted \
                         --add-interface=jaco0 && firewall-cmd --reload";

pub(super) struct Pass {
    pub(super) shared: Arc<Shared>,
    pub(super) host: Arc<Host>,
}

impl LoopBody for Pass {
    type Error = String;

    async fn run(&mut self, _context: &TaskContext) -> Result<(), String> {
        // The rules rely on our table.
        let is_isolated = self
            .shared
            .status
            .borrow()
            .as_ref()
            .is_some_and(|status| !status.problems.contains_key(&NetworkProblem::Isolation));
        if !is_isolated {
            return Ok(());
        }
        let mut failure = self.shared.helper.call(Request::EnsureAcceptRules).await.err();
        if failure.is_some() && self.shared.options.engine.uses_nftables().await == Ok(true) {
            failure = None;
        }
        let failure = failure.map(|reason| format!("the engine's rules may drop the traffic between nodes: {reason}"));
        let has_peers = !self.host.peers.borrow().is_empty();
        let firewalld = (has_peers && self.host.has_firewalld()).then_some(FIREWALLD);
        self.shared.report(NetworkProblem::HostFirewall, failure.as_deref().or(firewalld));
        failure.map_or(Ok(()), Err)
    }
}
