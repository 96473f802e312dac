//! Withholds leases from a node while an exclusive slot is being taken from it. A slot records which node may run a
//! replica that must never run twice.
//!
//! The leader picks a new owner based on the last lease that it granted to the current owner, and that decision commits
//! slightly later. A lease granted in between would let the current owner, which has not seen the decision, start a
//! container while the next owner starts one too. The current owner therefore gets no lease until the decision commits
//! or fails.

use jaco_scheduler::Leases;
use jaco_types::NodeId;

use super::{Handover, SessionTable};

impl SessionTable {
    /// Stops granting leases to these owners. Returns false and changes nothing if one of them was granted a lease
    /// after `planned_leases` was read, which invalidates the decision.
    ///
    /// Leases are withheld until the slot is written, [`SessionTable::stop_withholding`] is called, or the term ends.
    /// The last case is safe because a later leader grants leases only after it has applied everything from this term.
    pub(crate) fn withhold(&self, handovers: &[Handover], planned_leases: &Leases) -> bool {
        let mut state = self.state();
        let is_lease_unchanged = |owner: &NodeId| state.leased_at.get(owner) == planned_leases.leased_at.get(owner);
        // After a term change, the leases granted in the decision's term are unknown.
        let is_stale = state.elected_at != planned_leases.elected_at
            || !handovers.iter().all(|handover| is_lease_unchanged(&handover.owner));
        if !is_stale {
            for handover in handovers.iter().filter(|handover| !state.withheld.contains(handover)).collect::<Vec<_>>() {
                state.withheld.push(handover.clone());
            }
        }
        !is_stale
    }

    /// Resumes granting leases to these owners. Call this once the outcome of the decision is known.
    pub(crate) fn stop_withholding(&self, handovers: &[Handover]) {
        self.state().withheld.retain(|withheld| !handovers.contains(withheld));
    }
}
