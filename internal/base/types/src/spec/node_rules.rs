//! Defines `deploy.placement`: the nodes that a service may run on, and those that it prefers.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::serde_help::is_default;
use crate::{Node, NodeRole};

/// A service's placement constraints and preferences.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeRules {
    /// The constraints, all of which a node must satisfy.
    #[serde(skip_serializing_if = "is_default")]
    pub constraints: Vec<Constraint>,
    /// The labels across whose values the replicas are spread evenly, most important first.
    #[serde(skip_serializing_if = "is_default")]
    pub spread_over: Vec<String>,
    /// Maximum number of replicas on one node.
    #[serde(skip_serializing_if = "is_default")]
    pub max_replicas_per_node: Option<u32>,
}

/// A comparison such as `node.labels.disk == ssd`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraint {
    /// The label to compare; `None` for the hostname.
    pub label: Option<String>,
    /// `true` for `==`, `false` for `!=`.
    pub equals: bool,
    /// Compared case-insensitively, as in Swarm.
    pub value: String,
}

impl NodeRules {
    /// Returns the first constraint that the node does not satisfy.
    pub fn unmet_by(&self, node: &Node) -> Option<&Constraint> {
        self.constraints.iter().find(|constraint| {
            let actual = match &constraint.label {
                Some(label) if label == Constraint::ROLE => Some(node.role.as_str()),
                Some(label) => node.labels.get(label).map(String::as_str),
                None => Some(node.hostname.as_str()),
            };
            actual.is_some_and(|actual| actual.eq_ignore_ascii_case(&constraint.value)) != constraint.equals
        })
    }
}

impl Constraint {
    /// The [`Self::label`] of a constraint on the node's role. No real label can have this name.
    pub const ROLE: &str = ":role";

    /// Creates the constraint `node.role == role`.
    pub fn on_role(role: NodeRole) -> Constraint {
        Constraint { label: Some(Constraint::ROLE.to_owned()), equals: true, value: role.to_string() }
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = match self.label.as_deref() {
            None => "hostname".to_owned(),
            Some(Constraint::ROLE) => "role".to_owned(),
            Some(label) => format!("labels.{label}"),
        };
        write!(f, "node.{subject} {} {}", if self.equals { "==" } else { "!=" }, self.value)
    }
}
