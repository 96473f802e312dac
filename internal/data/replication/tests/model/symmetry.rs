//! Renames the hosts and attachments of a state, so that equivalent states are equal.
//!
//! The protocol only compares IDs for equality. Without renaming, each new attachment would make a new state.

use jaco_replication::{Action, Device};
use jaco_types::{AttachmentId, NodeId, Pair, PairState};

use crate::cluster::{Agent, Cluster, node};

/// More than the number of attachments that one state can refer to.
const MAX_ATTACHMENTS: usize = 16;

struct Names {
    is_swapped: bool,
    attachments: [Option<AttachmentId>; MAX_ATTACHMENTS],
}

/// Makes host 0 the primary and host 1 the standby, and numbers the attachments in order of appearance.
pub(crate) fn canonical(mut cluster: Cluster) -> Cluster {
    let is_swapped = cluster.pair.primary.node != node(0);
    if is_swapped {
        cluster.agents.reverse();
        cluster.in_flight.reverse();
        cluster.hosts.swap();
        cluster.damaged = cluster.damaged.map(|host| 1 - host);
    }

    let mut names = Names { is_swapped, attachments: [None; MAX_ATTACHMENTS] };
    cluster.hosts.next_attachment = MAX_ATTACHMENTS as u64;
    cluster.hosts.hosts.iter_mut().flat_map(|host| &mut host.device).for_each(|device| names.device(device));
    cluster.in_flight.iter_mut().flatten().chain([&mut cluster.pair]).for_each(|pair| names.pair(pair));
    cluster.agents.iter_mut().for_each(|agent| names.agent(agent));
    cluster
}

impl Names {
    fn node(&self, id: &mut NodeId) {
        id.0 ^= u64::from(self.is_swapped);
    }

    fn attachment(&mut self, id: &mut AttachmentId) {
        id.0 = self.attachments.iter_mut().position(|seen| seen.get_or_insert(*id) == id).unwrap() as u64;
    }

    fn device(&mut self, device: &mut Device) {
        self.attachment(&mut device.attachment);
        device.link.iter_mut().for_each(|link| self.attachment(link));
    }

    fn pair(&mut self, pair: &mut Pair) {
        self.node(&mut pair.primary.node);
        self.node(&mut pair.standby.node);
        if let PairState::Syncing(id) | PairState::InSync(id) | PairState::Released(id) = &mut pair.state {
            self.attachment(id);
        }
    }

    fn action(&mut self, action: &mut Action) {
        if let Action::Connect { link, .. } = action {
            self.attachment(link);
        }
    }

    fn agent(&mut self, agent: &mut Agent) {
        match agent {
            Agent::DecidingOnStale(pair) => self.pair(pair),
            Agent::Committing(pair, action) => {
                self.pair(pair);
                action.iter_mut().for_each(|action| self.action(action));
            }
            Agent::Acting(action) => self.action(action),
            Agent::Deciding | Agent::Restored => {}
        }
    }
}
