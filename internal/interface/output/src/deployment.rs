//! Formats deployments for `status`, `get deployments` and `get deployment`.

use std::collections::BTreeMap;
use std::fmt::Display;

use jaco_proto::v1;
use jaco_types::{DeploymentStatus, UserError};
use serde::Serialize;

use super::autoscaling::Autoscaling;
use super::{deployment_status, pairs, upper};
use crate::preview::Preview;
use crate::printable::{Printable, Tabular};
use crate::screen::{Screen, Tone, wrapped};
use crate::table::{Table, or_dash};
use crate::text::natural;

/// A deployment in `status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    pub name: String,
    pub applied_revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_revision: Option<u64>,
    pub status: DeploymentStatus,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub status_details: BTreeMap<String, String>,
    /// Absent if the daemon is from an older release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<LatestChange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub autoscaling: Vec<Autoscaling>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Preview>,
    /// The number of replicas that are waiting for a node.
    #[serde(skip)]
    pub unplaced_replicas: u32,
}

/// The outcome of a deployment's latest change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LatestChange {
    pub revision: u64,
    pub state: ChangeState,
    /// Why the change failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeState {
    Waiting,
    Reached,
    Failed,
}

impl LatestChange {
    /// Returns `None` for a state that this client version does not support.
    fn of(wire: v1::Outcome) -> Option<Self> {
        let state = match wire.state() {
            v1::outcome::State::Waiting => ChangeState::Waiting,
            v1::outcome::State::Reached => ChangeState::Reached,
            v1::outcome::State::Failed => ChangeState::Failed,
            v1::outcome::State::Unspecified => return None,
        };
        Some(LatestChange { revision: wire.revision, state, message: wire.error.map(|error| error.message) })
    }
}

impl TryFrom<v1::Deployment> for Summary {
    type Error = UserError;

    fn try_from(wire: v1::Deployment) -> Result<Self, UserError> {
        Ok(Summary {
            status: deployment_status(wire.status)?,
            name: wire.name,
            applied_revision: wire.applied_revision,
            previous_revision: wire.previous_revision,
            status_details: wire.status_details,
            outcome: wire.outcome.and_then(LatestChange::of),
            unplaced_replicas: wire.unplaced_replicas.values().sum(),
            autoscaling: wire.autoscaling.into_iter().map(Into::into).collect(),
            preview: wire.preview.map(Preview::from),
        })
    }
}

impl Summary {
    /// Returns the status reason with its message, or all entries of the status details as `k=v` if there is no reason.
    pub fn details(&self) -> String {
        match (self.status_details.get("reason"), self.status_details.get("message")) {
            (Some(reason), Some(message)) => format!("{reason}: {message}"),
            (Some(reason), None) => reason.clone(),
            (None, _) => pairs(&self.status_details),
        }
    }

    /// Returns the reason, followed by all other details.
    pub fn all_details(&self) -> String {
        let mut remaining = self.status_details.clone();
        if let [Some(reason), Some(service), Some(nodes)] = ["reason", "service", "nodes"].map(|key| remaining.get(key))
        {
            return format!("{reason}: no node can run a replica of {service}. {nodes}");
        }
        if remaining.get("reason").is_some_and(|reason| reason == jaco_types::ErrorCode::DataMissing.as_str()) {
            return self.details();
        }
        match (remaining.remove("reason"), remaining.is_empty()) {
            (None, _) => pairs(&remaining),
            (Some(reason), true) => reason,
            (Some(reason), false) => format!("{reason} ({})", pairs(&remaining)),
        }
    }
}

/// A row of `get deployments`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    pub name: String,
    pub applied_revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_revision: Option<u64>,
    pub status: DeploymentStatus,
    pub services: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Preview>,
}

/// `get deployments`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct List(pub Vec<Row>);

impl TryFrom<v1::GetDeploymentsResponse> for List {
    type Error = UserError;

    fn try_from(wire: v1::GetDeploymentsResponse) -> Result<Self, UserError> {
        let row = |wire: v1::Deployment| -> Result<Row, UserError> {
            Ok(Row {
                status: deployment_status(wire.status)?,
                name: wire.name,
                applied_revision: wire.applied_revision,
                previous_revision: wire.previous_revision,
                services: wire.services,
                preview: wire.preview.map(Preview::from),
            })
        };
        let mut deployments = wire.deployments.into_iter().map(row).collect::<Result<Vec<_>, _>>()?;
        deployments.sort_by(|a, b| natural(&a.name, &b.name));
        Ok(List(deployments))
    }
}

impl Tabular for List {
    fn layout(&self) -> Table {
        let mut table = Table::new(&["DEPLOYMENT", "REVISION", "PREVIOUS", "STATUS", "SERVICES"]);
        let mut rows: Vec<&Row> = self.0.iter().collect();
        rows.sort_by_key(|row| row.status == DeploymentStatus::Active);
        for row in rows {
            table.row([
                row.name.clone(),
                row.applied_revision.to_string(),
                or_dash(row.previous_revision),
                upper(row.status.as_str()),
                row.services.join(","),
            ]);
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.0.iter().map(|row| &row.name)
    }
}

/// A service of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Service {
    pub name: String,
    pub image: String,
    /// The digest that the tag is pinned to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
    pub replicas: u32,
    pub placement: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
}

/// `get deployment <name>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Detail {
    pub name: String,
    /// The revision that is shown, which `--revision` can select.
    pub revision: u64,
    pub applied_revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_revision: Option<u64>,
    pub status: DeploymentStatus,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub status_details: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acme_email: Option<String>,
    pub services: Vec<Service>,
    pub jaco_yaml: String,
    pub compose_yaml: String,
}

impl TryFrom<v1::GetDeploymentResponse> for Detail {
    type Error = UserError;

    fn try_from(wire: v1::GetDeploymentResponse) -> Result<Self, UserError> {
        let deployment = wire.deployment.ok_or_else(|| {
            UserError::internal("the daemon's response is incomplete", "no deployment in GetDeployment")
        })?;
        let summary = Summary::try_from(deployment)?;
        let service = |service: v1::Service| Service {
            name: service.name,
            image: service.image,
            digest: service.digest,
            replicas: service.replicas,
            placement: service.placement,
            hosts: service.hosts,
            networks: service.networks,
        };
        Ok(Detail {
            name: summary.name,
            revision: wire.revision,
            applied_revision: summary.applied_revision,
            previous_revision: summary.previous_revision,
            status: summary.status,
            status_details: summary.status_details,
            acme_email: wire.acme_email,
            services: wire.services.into_iter().map(service).collect(),
            jaco_yaml: wire.jaco_yaml,
            compose_yaml: wire.compose_yaml,
        })
    }
}

impl Detail {
    /// Returns the full output; `table` lists the services. The manifests are the user's own files, and are never
    /// wrapped.
    fn text(&self, heading: &str, table: &str, screen: Option<&Screen>) -> String {
        let mut text = format!(
            "Deployment:  {}\nRevision:    {}{}\nPrevious:    {}\nStatus:      {}\n",
            self.name,
            self.revision,
            if self.revision == self.applied_revision {
                " (active)".to_owned()
            } else {
                format!(" (active: {})", self.applied_revision)
            },
            or_dash(self.previous_revision),
            upper(self.status.as_str()),
        );
        if !self.status_details.is_empty() {
            text += &format!("Details:     {}\n", pairs(&self.status_details));
        }
        if let Some(email) = &self.acme_email {
            text += &format!("ACME email:  {email}\n");
        }
        text = format!("{}\n{heading}\n{table}", wrapped(&text, screen));
        let pinned = self.services.iter().filter(|service| !service.digest.is_empty());
        let pins = String::from_iter(pinned.map(|service| format!("{}  {:.19}\n", service.name, service.digest)));
        if !pins.is_empty() {
            text += &format!("\nPinned images:\n{pins}");
        }
        for (heading, manifest) in [("jaco.yaml", &self.jaco_yaml), ("compose.yaml", &self.compose_yaml)] {
            text += &format!("\n{heading}:\n{}\n", manifest.trim_end());
        }
        text
    }

    fn services(&self) -> Table {
        let mut table = Table::new(&["SERVICE", "REPLICAS", "PLACEMENT", "HOSTS", "NETWORKS", "IMAGE"]);
        for service in &self.services {
            table.row([
                service.name.clone(),
                service.replicas.to_string(),
                service.placement.clone(),
                list(&service.hosts),
                list(&service.networks),
                service.image.clone(),
            ]);
        }
        table
    }
}

impl Printable for Detail {
    fn table(&self) -> String {
        self.text("Services:", &self.services().render(), None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(&screen.paint(Tone::Heading, "Services:"), &self.services().fit(screen), Some(screen))
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.revision)
    }
}

fn list(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { names.join(",") }
}
