//! Formats the output of `apply`, `rollback`, `delete` and dry runs.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::UserError;
use serde::Serialize;

use super::remark::{Remark, remarks};
use crate::preview::Preview;
use crate::printable::Printable;
use crate::text::one_line;

/// An object that is added or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Item {
    pub kind: String,
    pub name: String,
}

/// A changed field. The daemon replaces secret values with a placeholder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Update {
    pub kind: String,
    pub name: String,
    pub field: String,
    /// Absent if the field was not set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// Absent if the field is no longer set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
}

/// The difference between two revisions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Diff {
    pub adds: Vec<Item>,
    pub updates: Vec<Update>,
    pub removes: Vec<Item>,
    /// Replicas whose container is replaced.
    pub restarts: Vec<String>,
    /// New and rescheduled replicas, with their hosts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub placements: BTreeMap<String, String>,
    /// Why no node accepts a service's replicas, by service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unplaced: BTreeMap<String, String>,
    /// The `pre_deploy` jobs that run first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<String>,
}

impl From<Option<v1::Diff>> for Diff {
    fn from(wire: Option<v1::Diff>) -> Self {
        let Some(wire) = wire else { return Diff::default() };
        let item = |item: v1::DiffItem| Item { kind: item.kind, name: item.name };
        let update = |update: v1::DiffUpdate| Update {
            kind: update.kind,
            name: update.name,
            field: update.field,
            old: update.old,
            new: update.new,
        };
        Diff {
            adds: wire.adds.into_iter().map(item).collect(),
            updates: wire.updates.into_iter().map(update).collect(),
            removes: wire.removes.into_iter().map(item).collect(),
            restarts: wire.restarts,
            placements: wire.placements,
            unplaced: wire.unplaced,
            jobs: wire.jobs,
        }
    }
}

impl Diff {
    /// Returns one line per difference; empty if there is none.
    fn lines(&self) -> String {
        let adds = self.adds.iter().map(|item| format!("+ {}/{}", item.kind, item.name));
        let updates = self.updates.iter().map(|update| {
            let display = |value: &Option<String>| value.clone().unwrap_or_else(|| "(none)".to_owned());
            let old = display(&update.old);
            let new = display(&update.new);
            format!("~ {}/{} {}: {old} -> {new}", update.kind, update.name, update.field)
        });
        let removes = self.removes.iter().map(|item| format!("- {}/{}", item.kind, item.name));
        let restarts = self.restarts.iter().map(|id| format!("restarts replica/{id}"));
        let jobs = self.jobs.iter().map(|job| format!("runs job/{job} first"));
        let placed = self.placements.iter().map(|(id, host)| format!("places replica/{id} on {host}"));
        let unplaced = self.unplaced.iter().flat_map(|(service, nodes)| {
            std::iter::once(format!("finds no node for a replica of service/{service}:"))
                .chain(nodes.split("; ").map(|node| format!("  {node}")))
        });
        adds.chain(updates)
            .chain(removes)
            .chain(jobs)
            .chain(restarts)
            .chain(placed)
            .chain(unplaced)
            .map(|line| one_line(&line) + "\n")
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.adds.is_empty() && self.updates.is_empty() && self.removes.is_empty() && self.restarts.is_empty()
    }
}

/// The result of a change at the time when the command stopped waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The change was accepted, and the command did not wait.
    Pending,
    /// Every replica is running.
    Active,
    /// The new revision did not become healthy.
    Aborted,
    /// The wait timed out.
    Timeout,
}

/// The result of `apply`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Applied {
    pub deployment: String,
    pub applied_revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_revision: Option<u64>,
    pub changed: bool,
    pub diff: Diff,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Preview>,
    pub waited: bool,
    pub result: Outcome,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
}

impl Applied {
    /// Creates the view from a response. `outcome` is `None` if the command did not wait.
    pub fn new(
        wire: v1::ApplyResponse,
        outcome: Option<Outcome>,
        client_remarks: Vec<Remark>,
    ) -> Result<Self, UserError> {
        Ok(Applied {
            deployment: wire.deployment,
            applied_revision: wire.applied_revision,
            previous_revision: wire.previous_revision,
            changed: wire.changed,
            diff: wire.diff.into(),
            preview: wire.preview.map(Preview::from),
            waited: outcome.is_some(),
            result: outcome.unwrap_or(Outcome::Pending),
            remarks: merge_remarks(client_remarks, wire.remarks)?,
        })
    }
}

impl Printable for Applied {
    fn table(&self) -> String {
        let preview = self.preview.as_ref().map(|preview| preview.lines(&self.deployment)).unwrap_or_default();
        format!("Applied revision: {}\n{preview}", self.applied_revision)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.applied_revision)
    }
}

/// The result of `rollback`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RolledBack {
    pub deployment: String,
    pub revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_revision: Option<u64>,
    pub diff: Diff,
    pub waited: bool,
    pub result: Outcome,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
}

impl RolledBack {
    /// Creates the view from a response. `outcome` is `None` if the command did not wait.
    pub fn new(wire: v1::RollbackResponse, outcome: Option<Outcome>) -> Result<Self, UserError> {
        Ok(RolledBack {
            deployment: wire.deployment,
            revision: wire.revision,
            previous_revision: wire.previous_revision,
            diff: wire.diff.into(),
            waited: outcome.is_some(),
            result: outcome.unwrap_or(Outcome::Pending),
            remarks: remarks(wire.remarks)?,
        })
    }
}

impl Printable for RolledBack {
    fn table(&self) -> String {
        format!("Rolled back to revision: {}\n", self.revision)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.revision)
    }
}

/// The result of `apply --dry-run` and `rollback --dry-run`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DryRun {
    pub deployment: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_revision: Option<u64>,
    pub changed: bool,
    pub diff: Diff,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
}

impl DryRun {
    pub fn of_apply(wire: v1::ApplyResponse, client_remarks: Vec<Remark>) -> Result<Self, UserError> {
        Ok(DryRun {
            deployment: wire.deployment,
            current_revision: wire.previous_revision,
            changed: wire.changed,
            diff: wire.diff.into(),
            remarks: merge_remarks(client_remarks, wire.remarks)?,
        })
    }

    pub fn of_rollback(wire: v1::RollbackResponse) -> Result<Self, UserError> {
        let diff = Diff::from(wire.diff);
        Ok(DryRun {
            deployment: wire.deployment,
            current_revision: wire.previous_revision,
            changed: !diff.is_empty(),
            diff,
            remarks: remarks(wire.remarks)?,
        })
    }
}

impl Printable for DryRun {
    fn table(&self) -> String {
        if self.changed && !self.diff.is_empty() { self.diff.lines() } else { "No changes\n".to_owned() }
    }

    fn quiet(&self) -> String {
        self.diff.lines()
    }
}

/// The result of `delete`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Deleted {
    pub deployment: String,
    pub deleted: bool,
}

impl Printable for Deleted {
    fn table(&self) -> String {
        format!("Deleted deployment: {}\n", self.deployment)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.deployment)
    }
}

/// Returns the client's remarks (notes and warnings), followed by the daemon's remarks that are not duplicates.
fn merge_remarks(client_remarks: Vec<Remark>, wire: Vec<v1::Remark>) -> Result<Vec<Remark>, UserError> {
    let mut merged = client_remarks;
    for remark in remarks(wire)? {
        if !merged.iter().any(|existing| existing.is_duplicate_of(&remark)) {
            merged.push(remark);
        }
    }
    Ok(merged)
}
