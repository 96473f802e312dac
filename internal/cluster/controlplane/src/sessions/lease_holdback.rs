//! Withholds leases from a node while an exclusive slot is being taken from it.
//!
//! The leader picks a new owner based on the last lease that it granted to the current one, and that decision commits
//! slightly later. A lease granted in between would let the current owner, which has not seen the decision, start a
//! container while the next owner starts one too. The current owner therefore gets no lease until the decision commits
//! or fails.

use jaco_scheduler::Leases;
use jaco_types::NodeId;

use super::{Handover, SessionTable};

impl SessionTable {
    /// Stops granting leases to these owners. Returns false and changes nothing if one of them was granted a lease
    /// after `decided` was read, which voids the decision.
    ///
    /// This lasts until the slot is written, [`SessionTable::stop_withholding`] is called, or the term ends: no later
    /// leader grants a lease before it has applied everything from this term.
    pub(crate) fn withhold(&self, handovers: &[Handover], decided: &Leases) -> bool {
        let mut state = self.state();
        let leased_at = |owner: &NodeId| state.leased_at.get(owner) == decided.leased_at.get(owner);
        // After a term change, the leases granted in the decision's term are unknown.
        let is_void = state.elected != decided.elected || !handovers.iter().all(|handover| leased_at(&handover.owner));
        if !is_void {
            for handover in handovers.iter().filter(|handover| !state.withheld.contains(handover)).collect::<Vec<_>>() {
                state.withheld.push(handover.clone());
            }
        }
        !is_void
    }

    /// Resumes granting leases to these owners. Call this once the outcome of the decision is known.
    pub(crate) fn stop_withholding(&self, handovers: &[Handover]) {
        self.state().withheld.retain(|withheld| !handovers.contains(withheld));
    }
}
