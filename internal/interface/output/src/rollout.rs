//! Formats rollouts.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::RolloutState;
use serde::Serialize;

use super::{explain, upper};
use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;

/// The latest rolling update of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rollout {
    deployment: String,
    service: String,
    state: String,
    target_revision: u64,
    step: u32,
    total: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    details: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    warning: String,
}

/// The output of `rollout status`, which is also part of `status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rollouts {
    rollouts: Vec<Rollout>,
}

impl From<Vec<v1::Rollout>> for Rollouts {
    fn from(wire: Vec<v1::Rollout>) -> Self {
        let convert =
            |v1::Rollout { deployment, service, state, target_revision, step, total, reason, details, warning }| {
                Rollout { deployment, service, state, target_revision, step, total, reason, details, warning }
            };
        Rollouts { rollouts: wire.into_iter().map(convert).collect() }
    }
}

impl Rollouts {
    fn text(&self, screen: Option<&Screen>) -> String {
        let mut table = Table::new(&["SERVICE", "STATE", "REVISION", "DONE"]);
        let mut reasons = String::new();
        for row in &self.rollouts {
            let name = format!("{}/{}", row.deployment, row.service);
            if !row.reason.is_empty() {
                reasons += &explain::status_paragraph(
                    !row.details.is_empty(),
                    &format!("{name}, revision {}: {}", row.target_revision, row.reason),
                    screen,
                );
                reasons += &explain::outputs(&row.details, "  ");
            }
            if !row.warning.is_empty() {
                let text = format!("{name}, revision {}: {}", row.target_revision, row.warning);
                reasons += &explain::status_paragraph(true, &text, screen);
            }
            table.row([
                name,
                upper(&row.state),
                row.target_revision.to_string(),
                format!("{}/{}", row.step, row.total),
            ]);
        }
        table.text(screen) + &reasons
    }

    /// Formats the rollouts that are unfinished or have a warning. Returns `None` if there are none.
    pub fn unfinished(&self, screen: Option<&Screen>) -> Option<String> {
        let rollouts: Vec<Rollout> = self
            .rollouts
            .iter()
            .filter(|row| row.state != RolloutState::Completed.as_str() || !row.warning.is_empty())
            .cloned()
            .collect();
        (!rollouts.is_empty()).then(|| Rollouts { rollouts }.text(screen))
    }
}

impl Printable for Rollouts {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        if self.rollouts.is_empty() {
            screen.wrap("No rollouts: no container has been replaced yet.\n")
        } else {
            self.text(Some(screen))
        }
    }

    fn quiet(&self) -> String {
        self.rollouts.iter().map(|row| format!("{}/{} {}\n", row.deployment, row.service, row.state)).collect()
    }
}
