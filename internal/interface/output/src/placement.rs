//! Formats the output of `explain` for a replica.

use jaco_proto::v1::{ExplainResponse, NodeVerdict};

use super::autoscaling::Autoscaling;
use super::facts::{NodeFit, Placement};
use super::simple::Sentence;
use crate::text::one_line;

pub fn explanation(response: ExplainResponse) -> Sentence {
    let ExplainResponse { replica_id, host, reasons, others, autoscaling } = response;
    let autoscaling = autoscaling.map(Autoscaling::from);
    let headline = host.as_ref().map_or_else(
        || format!("{replica_id} is not scheduled on any node."),
        |host| format!("{replica_id} is on {host}. {}", reasons.join(" ")),
    );
    let mut text = one_line(&headline) + "\n";
    text.extend(autoscaling.as_ref().map(|scaled| one_line(&format!("Its service {}.", scaled.text())) + "\n"));
    text += "\n";
    for NodeVerdict { hostname, reason, remedy } in &others {
        text += &one_line(&format!("{hostname}: {}", reason.as_deref().unwrap_or("eligible")));
        text += "\n";
        text.extend(remedy.as_ref().map(|remedy| format!("  to make it eligible: {}\n", one_line(remedy))));
    }
    let to_node_fit =
        |NodeVerdict { hostname, reason, remedy }| NodeFit { hostname, fits: reason.is_none(), reason, remedy };
    let view =
        Placement { replica_id, host, reasons, nodes: others.into_iter().map(to_node_fit).collect(), autoscaling };
    Sentence::new(text.trim_end().to_owned(), &view.replica_id, &view)
}
