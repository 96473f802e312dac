//! Formats the output of `explain` for a replica.

use jaco_proto::v1::{ExplainResponse, NodeVerdict};
use serde_json::{Value, json};

use super::explain::lines;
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
    let node = |node: &NodeVerdict| json!({"hostname": node.hostname, "fits": node.reason.is_none(), "reason": node.reason, "remedy": node.remedy});
    Sentence::new(text.trim_end().to_owned(), "replica_id", replica_id)
        .with("host", host)
        .with("reasons", reasons)
        .with("nodes", others.iter().map(node).collect::<Value>())
}
