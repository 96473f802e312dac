//! Keeps IP forwarding enabled, and reports other firewalls that drop container traffic.
//!
//! Reloading hardened sysctl settings disables forwarding, and Docker enables it only once, at startup. Forwarding that
//! was never enabled is only reported: it is the operator's choice, and the host's firewall may not be designed for a
//! router.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};
use jaco_types::Node;
use tokio::time::Instant;

use crate::error::LoopError;
use crate::firewall::Attempts;
use crate::host::Host;
use crate::shared::Shared;

const IP_FORWARD_PATH: &str = "/proc/sys/net/ipv4/ip_forward";
const IPV6_FORWARD_PATH: &str = "/proc/sys/net/ipv6/conf/all/forwarding";
const FORWARDING_DISABLED: &str = "IP forwarding is disabled, so container traffic is not forwarded; set net.ipv4.ip_forward=1, \
                   also in /etc/sysctl.d";

const DROPPED: &str = "another firewall is dropping container traffic; accept the `jaco*` interfaces in its forward \
                       chain (see `nft list chains`); this problem clears after the next successful connection";
const QUERIES_DROPPED: &str = "another firewall is dropping DNS queries from containers; accept `dns.port` (653) \
                               from the `jaco-*` interfaces in its input chain (see `nft list chains`); this \
                               problem clears after the next successful query";
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// Minimum number of dropped attempts for a report. One TCP connection makes this many attempts within 3 s.
const MIN_DROPPED: u64 = 3;
/// How long a drop report lasts. Without traffic, there is no way to tell whether the firewall has been fixed.
const DROPS_TTL: Duration = Duration::from_secs(600);

/// The connection attempts that other firewalls have dropped since the last successful one.
#[derive(Default)]
struct Drops {
    seen: Attempts,
    count: u64,
    last_at: Option<Instant>,
}

impl Drops {
    fn record(&mut self, current: Attempts) {
        let previous = std::mem::replace(&mut self.seen, current);
        // The counters restart at 0 when the table is replaced.
        let was_reset = current.allowed < previous.allowed || current.forwarded < previous.forwarded;
        let previous = if was_reset { Attempts::default() } else { previous };
        if current.forwarded > previous.forwarded || self.last_at.is_some_and(|at| at.elapsed() >= DROPS_TTL) {
            (self.count, self.last_at) = (0, None);
        } else if current.allowed > previous.allowed {
            (self.count, self.last_at) = (self.count + current.allowed - previous.allowed, Some(Instant::now()));
        }
    }

    fn is_blocked(&self) -> bool {
        self.count >= MIN_DROPPED
    }
}

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    was_on: bool,
    was_on_for_ipv6: bool,
    /// One for each direction of the WireGuard mesh and one for the resolver, because a firewall may block only one of
    /// them.
    drops: [Drops; 3],
    /// Whether the accept rules were in place at the previous pass, so that any later drop is another firewall's.
    is_counting: bool,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, was_on: false, was_on_for_ipv6: false, drops: Default::default(), is_counting: false }
    }

    /// Returns the reason to report.
    fn record(&mut self, has_tried_accept_rules: bool, attempts: Vec<Attempts>) -> Option<&'static str> {
        let is_counting = std::mem::replace(&mut self.is_counting, has_tried_accept_rules);
        for (drops, attempts) in self.drops.iter_mut().zip(attempts) {
            if is_counting { drops.record(attempts) } else { drops.seen = attempts }
        }
        let blocked = self.drops.iter().zip([DROPPED, DROPPED, QUERIES_DROPPED]).find(|(drops, _)| drops.is_blocked());
        blocked.map(|(_, reason)| reason)
    }

    /// Restores or reports disabled forwarding, in the calling thread's network namespace.
    fn repair(&mut self) -> io::Result<()> {
        let is_on = restore(IP_FORWARD_PATH, &mut self.was_on)?;
        // Forwarding is off until Docker has started, and a single node does not need it to reach its containers.
        let has_engine = self.shared.local.borrow().containers.is_some();
        let is_needed = has_engine && self.shared.options.store.view().count::<Node>() > 1;
        self.shared.report(NetworkProblem::Forwarding, (is_needed && !is_on).then_some(FORWARDING_DISABLED));
        if *self.host.has_ipv6.borrow() {
            crate::ipv6::keep_accepting_advertisements(&self.shared.options.data_dir)?;
            restore(IPV6_FORWARD_PATH, &mut self.was_on_for_ipv6)?;
        }
        Ok(())
    }
}

/// Enables a setting again if another process has disabled it. Returns whether it is enabled.
fn restore(path: &str, was_on: &mut bool) -> io::Result<bool> {
    let mut is_on = std::fs::read_to_string(path)?.trim() != "0";
    if !is_on && *was_on {
        is_on = std::fs::write(path, "1").is_ok();
        tracing::warn!(is_repaired = is_on, "another process set {path} to 0; remove that setting from /etc/sysctl.d");
    }
    *was_on = is_on;
    Ok(is_on)
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, _context: &TaskContext) -> Result<(), LoopError> {
        let has_tried_accept_rules = self.shared.has_tried_accept_rules.load(Ordering::Relaxed);
        if let Some(attempts) = self.host.attempts() {
            let reason = self.record(has_tried_accept_rules, attempts);
            self.shared.report(NetworkProblem::ForwardDrops, reason);
        }
        self.repair().map_err(LoopError::Forwarding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loops::testing::TestNode;
    use crate::testing::Namespace;

    #[tokio::test(start_paused = true)]
    async fn firewall_is_reported_after_a_few_drops_until_a_success_or_the_ttl() {
        let mut drops = Drops::default();
        let mut record = |(allowed, forwarded)| {
            drops.record(Attempts { allowed, forwarded });
            drops.is_blocked()
        };
        let blocked = [(90, 50), (92, 50), (93, 50), (93, 50), (99, 51), (4, 0)].map(&mut record);
        assert_eq!(blocked, [false, false, true, true, false, true]);
        tokio::time::advance(DROPS_TTL).await;
        assert!(!record((4, 0)));
    }

    #[test]
    fn drops_before_the_accept_rules_are_added_after_a_boot_are_not_reported() {
        let node = TestNode::isolated();
        let mut pass = Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host));
        let reported = [(false, 4), (true, 9), (true, 9), (true, 12)]
            .map(|(has_rules, allowed)| pass.record(has_rules, vec![Attempts { allowed, forwarded: 0 }]).is_some());
        assert_eq!(reported, [false, false, false, true]);
    }

    #[test]
    fn forwarding_is_restored_if_it_was_on_and_reported_otherwise() {
        let Some(namespace) = Namespace::new("forwarding_is_restored_if_it_was_on_and_reported_otherwise") else {
            return;
        };
        let node = TestNode::isolated();
        node.shared.set_local(|local| &mut local.containers, Some(Vec::new()));
        let mut pass = Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host));
        let after = ["0", "1", "0"].map(|value| {
            namespace.shell(&format!("echo {value} >{IP_FORWARD_PATH}"));
            namespace.inside(|| pass.repair()).unwrap();
            (
                namespace.shell(&format!("cat {IP_FORWARD_PATH}")) == "1\n",
                node.reported(NetworkProblem::Forwarding).is_some(),
            )
        });
        assert_eq!(after, [(false, true), (true, false), (true, false)]);
    }
}
