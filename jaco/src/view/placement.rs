//! Formats the output of `explain` for a replica.

use jaco_proto::v1::{ExplainResponse, NodeVerdict};

use super::explain::lines;
use super::facts::{NodeFit, Placement};
use super::simple::Sentence;
use crate::terminal::Screen;
use crate::text::one_line;

pub fn explanation(answer: ExplainResponse, screen: Option<&Screen>) -> Sentence {
    let ExplainResponse { replica_id, host, reasons, others } = answer;
    let head = host.as_ref().map_or_else(
        || format!("{replica_id} has no node."),
        |host| format!("{replica_id} is on {host}. {}", reasons.join(" ")),
    );
    let mut text = lines(&one_line(&head), "", screen) + "\n";
    for NodeVerdict { hostname, reason, remedy } in &others {
        text += &lines(&one_line(&format!("{hostname}: {}", reason.as_deref().unwrap_or("could take it"))), "", screen);
        // A remedy may be a command, which must stay on one line.
        text.extend(remedy.as_ref().map(|remedy| format!("  to make it fit: {}\n", one_line(remedy))));
    }
    let fit = |NodeVerdict { hostname, reason, remedy }| NodeFit { hostname, fits: reason.is_none(), reason, remedy };
    let facts = Placement { replica_id, host, reasons, nodes: others.into_iter().map(fit).collect() };
    Sentence::new(text.trim_end().to_owned(), &facts.replica_id, &facts)
}
