//! Formats the output of `debug`.

use serde::Serialize;

use crate::printable::Printable;
use crate::text::one_line;

/// A node, and whether the bundle contains its diagnostics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Node {
    pub hostname: String,
    /// Whether the node's daemon sent its diagnostics.
    pub collected: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A bundle that was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Debug {
    pub path: String,
    pub bytes: usize,
    pub nodes: Vec<Node>,
}

impl Printable for Debug {
    fn table(&self) -> String {
        let collected: Vec<String> =
            self.nodes.iter().filter(|node| node.collected).map(|node| one_line(&node.hostname)).collect();
        let nodes_suffix =
            if collected.is_empty() { String::new() } else { format!(" (nodes: {})", collected.join(", ")) };
        format!("Wrote {} bytes to {}{nodes_suffix}\n", self.bytes, self.path)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.path)
    }
}
