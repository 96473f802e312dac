//! Formats replicas for `get replicas` and `get replica`.

use std::collections::BTreeMap;
use std::fmt::Display;

use jaco_proto::v1;
use jaco_types::{ReplicaState, Urgency, UserError};
use serde::Serialize;

use super::failure_history::FailureHistory;
use super::replica::{Pull, reason};
use super::{explain, pairs, replica_state, upper};
use crate::printable::{Printable, Tabular};
use crate::screen::{Screen, Tone};
use crate::table::{Table, or_dash};
use crate::text::{natural, timestamp};

/// The width of the field name column.
const NAME_COLUMNS: usize = 17;

/// A replica's index: a number, or the host for a global service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Index {
    Number(u64),
    Host(String),
}

/// A service that must be ready before the replica starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DependsOn {
    pub service: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub condition: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<ReplicaState>,
    pub satisfied: bool,
}

/// An entry of the replica's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StateChange {
    pub state: ReplicaState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    pub at: String,
}

/// `get replica <id>`, and each element of `get replicas`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Detail {
    pub id: String,
    pub deployment: String,
    pub service: String,
    pub index: Index,
    pub state: ReplicaState,
    pub host: String,
    pub image: String,
    pub revision: u64,
    pub spec_current: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_id: Option<String>,
    pub restart_count: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_health_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_attempt_at: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<DependsOn>,
    pub state_history: Vec<StateChange>,
    /// The published ports that forward to the replica's service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull: Option<Pull>,
    #[serde(flatten)]
    pub mishaps: FailureHistory,
}

impl TryFrom<v1::Replica> for Detail {
    type Error = UserError;

    fn try_from(wire: v1::Replica) -> Result<Self, UserError> {
        let depends_on = |wire: v1::DependsOn| -> Result<DependsOn, UserError> {
            let state = wire.state.map(replica_state).transpose()?;
            Ok(DependsOn { service: wire.service, condition: wire.condition, state, satisfied: wire.satisfied })
        };
        let change = |wire: v1::StateChange| -> Result<StateChange, UserError> {
            Ok(StateChange { state: replica_state(wire.state)?, code: wire.code, at: timestamp(wire.at_ms) })
        };
        Ok(Detail {
            mishaps: FailureHistory::of(&wire),
            state: replica_state(wire.state)?,
            id: wire.id,
            deployment: wire.deployment,
            service: wire.service,
            index: wire.index.parse().map_or(Index::Host(wire.index), Index::Number),
            host: wire.host,
            image: wire.image,
            revision: wire.revision,
            spec_current: wire.spec_current,
            container_id: wire.container_id,
            restart_count: wire.restart_count,
            code: wire.code,
            message: wire.message,
            details: wire.details,
            started_at: wire.started_at_ms.map(timestamp),
            last_health_at: wire.last_health_at_ms.map(timestamp),
            last_attempt_at: wire.last_attempt_at_ms.map(timestamp),
            depends_on: wire.depends_on.into_iter().map(depends_on).collect::<Result<_, _>>()?,
            state_history: wire.state_history.into_iter().map(change).collect::<Result<_, _>>()?,
            ports: wire.ports,
            pull: wire.pull.map(Pull::from),
        })
    }
}

impl Detail {
    fn tables(&self) -> impl Iterator<Item = (&'static str, Table)> {
        let mut depends_on = Table::new(&["SERVICE", "CONDITION", "STATE", "SATISFIED"]);
        for dependency in &self.depends_on {
            depends_on.row([
                dependency.service.clone(),
                dependency.condition.clone(),
                or_dash(dependency.state.map(|state| upper(state.as_str()))),
                if dependency.satisfied { "yes" } else { "no" }.to_owned(),
            ]);
        }
        let mut history = Table::new(&["AT", "STATE", "CODE"]);
        for change in &self.state_history {
            history.row([change.at.clone(), upper(change.state.as_str()), or_dash(change.code.clone())]);
        }
        let depends_on = (!self.depends_on.is_empty()).then_some(("Depends on", depends_on));
        depends_on.into_iter().chain((!self.state_history.is_empty()).then_some(("History", history)))
    }

    /// Returns the text above the tables.
    fn field_lines(&self, screen: Option<&Screen>) -> String {
        let lines = [
            ("Replica", self.id.clone()),
            ("Deployment", self.deployment.clone()),
            ("Service", self.service.clone()),
            ("State", upper(self.state.as_str())),
            ("Reason", reason(self.code.as_deref(), self.message.as_deref(), &self.details)),
            ("Details", pairs(&explain::without_outputs(&self.details))),
            ("Pull", self.pull.as_ref().map(Pull::text).unwrap_or_default()),
            ("Host", self.host.clone()),
            ("Image", self.image.clone()),
            ("Ports", self.ports.join(", ")),
            (
                "Revision",
                format!(
                    "{}{}",
                    self.revision,
                    if self.spec_current { "" } else { " (container is from an older revision)" }
                ),
            ),
            ("Container", self.container_id.clone().unwrap_or_default()),
            ("Restarts", self.restart_count.to_string()),
            ("Last failure", self.mishaps.text.clone()),
            ("Started at", self.started_at.clone().unwrap_or_default()),
            ("Last health at", self.last_health_at.clone().unwrap_or_default()),
            ("Last attempt at", self.last_attempt_at.clone().unwrap_or_default()),
        ];
        let field_lines = lines.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| {
            let line = format!("{:<NAME_COLUMNS$}{}", format!("{name}:"), crate::text::one_line(value));
            explain::hanging_indent(&line, NAME_COLUMNS, screen)
        });
        field_lines.chain([explain::outputs(&self.details, "")]).collect()
    }
}

impl Printable for Detail {
    fn table(&self) -> String {
        let tables = self.tables().map(|(heading, table)| format!("\n{heading}:\n{}", table.render()));
        std::iter::once(self.field_lines(None)).chain(tables).collect()
    }

    fn on_screen(&self, screen: &Screen) -> String {
        let tables = self.tables().map(|(heading, table)| {
            format!("\n{}\n{}", screen.paint(Tone::Heading, &format!("{heading}:")), table.fit(screen))
        });
        std::iter::once(self.field_lines(Some(screen))).chain(tables).collect()
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.state)
    }
}

/// `get replicas`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct List(pub Vec<Detail>);

impl TryFrom<v1::GetReplicasResponse> for List {
    type Error = UserError;

    fn try_from(wire: v1::GetReplicasResponse) -> Result<Self, UserError> {
        let mut replicas = wire.replicas.into_iter().map(Detail::try_from).collect::<Result<Vec<_>, _>>()?;
        replicas.sort_by(|a, b| natural(&a.id, &b.id));
        Ok(List(replicas))
    }
}

impl Tabular for List {
    fn layout(&self) -> Table {
        let mut table = Table::new(&["REPLICA_ID", "DEPLOYMENT", "SERVICE", "STATE", "HOST", "RESTARTS", "IMAGE"]);
        let mut replicas: Vec<&Detail> = self.0.iter().collect();
        replicas.sort_by_key(|replica| Urgency::of(replica.state, replica.code.as_deref()));
        for replica in replicas {
            table.row([
                replica.id.clone(),
                replica.deployment.clone(),
                replica.service.clone(),
                upper(replica.state.as_str()),
                replica.host.clone(),
                replica.restart_count.to_string(),
                replica.image.clone(),
            ]);
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.0.iter().map(|replica| &replica.id)
    }
}
