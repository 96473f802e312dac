//! Detects diverged volume copies. Does no I/O.
//!
//! A *copy* is one node's instance of a volume. It is *diverged* if it was replaced, for example by a restore to
//! another node, but contains writes that no other copy has.

use jaco_state::View;
use jaco_types::{Divergence, NodeStatus, VolumeCopy};

use crate::problem::{Kind, Problem};

pub(crate) fn find(view: &View) -> Vec<Problem> {
    let problem = |copy: &VolumeCopy| {
        let writes = copy.divergence()?;
        let status = view.get::<NodeStatus>(&copy.node.to_string())?;
        let (name, host) = (copy.name(), view.hostname(copy.node)?);
        let what = format!("the copy of {name} on {host} has diverged: it contains {writes}");
        Some(Problem {
            deployment: Some(copy.deployment.clone()),
            since_ms: Some(writes.until_ms),
            // Hide the problem while the node is unresponsive, because nothing can be done with the copy until it is
            // back.
            is_expected: status.is_unresponsive(),
            ..Problem::new(
                Kind::DataDiverged,
                format!("{name}@{host}"),
                &what,
                &Divergence::advice(&name, host.as_str()),
            )
        })
    };
    view.list::<VolumeCopy>().filter_map(problem).collect()
}
