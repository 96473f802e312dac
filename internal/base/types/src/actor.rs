//! Identifies who made a change: an operator or a daemon component.

use std::fmt;

/// The author of a transaction. The store and the audit log record its string form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Actor {
    /// An operator, identified by name.
    Operator(String),
    /// Any user of a node's control socket.
    Local,
    /// The control plane: the leader's control loops, and node joins.
    System,
    /// The node component that runs containers.
    Runtime,
    /// The node component that serves routes and published ports.
    Ingress,
}

impl Actor {
    /// The daemon components. Their names are reserved, so operators cannot use them.
    const COMPONENTS: [Actor; 4] = [Actor::Local, Actor::System, Actor::Runtime, Actor::Ingress];

    /// Returns the stored string form.
    pub fn as_str(&self) -> &str {
        match self {
            Actor::Operator(name) => name,
            Actor::Local => "local",
            Actor::System => "system",
            Actor::Runtime => "runtime",
            Actor::Ingress => "ingress",
        }
    }

    /// Whether the actor is a daemon component (`system`, `runtime` or `ingress`), rather than a person.
    pub fn is_node(&self) -> bool {
        match self {
            Actor::System | Actor::Runtime | Actor::Ingress => true,
            Actor::Operator(_) | Actor::Local => false,
        }
    }
}

impl From<&str> for Actor {
    fn from(text: &str) -> Self {
        let component = Actor::COMPONENTS.into_iter().find(|component| component.as_str() == text);
        component.unwrap_or_else(|| Actor::Operator(text.to_owned()))
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OperatorName;

    #[test]
    fn actors_round_trip_and_operators_cannot_use_component_names() {
        for component in Actor::COMPONENTS {
            assert_eq!(Actor::from(component.as_str()), component);
            assert!(OperatorName::new(component.as_str()).is_err(), "{component}");
        }
        assert_eq!(Actor::from("alice"), Actor::Operator("alice".to_owned()));
        assert!(!Actor::from("alice").is_node() && !Actor::Local.is_node() && Actor::Runtime.is_node());
    }
}
