//! Records the acknowledged changes to one deployment, and compares them with the cluster state after a crash.

use anyhow::{Context, ensure};
use jaco_lab::{Project, WEB_IMAGE};
use serde_json::Value;

use crate::support::node::NodeWithoutDocker;

/// A requested change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// Applies a manifest with this marker.
    Apply(u64),
    /// Deletes the deployment.
    Delete,
}

/// The stored state of the deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stored {
    /// The deployment does not exist.
    Absent,
    /// A revision whose manifest has this marker.
    Revision { number: u64, marker: u64 },
}

/// The expected state of one deployment, as tracked by its writer.
pub(crate) struct Model {
    pub(crate) name: String,
    project: Project,
    last_marker: u64,
    /// The highest revision number seen so far.
    highest: u64,
    /// The state that was last acknowledged, or found after a crash.
    known: Stored,
    /// The change that is still awaiting a response.
    pending: Option<Change>,
    pub(crate) acknowledged: usize,
}

fn domain(name: &str, marker: u64) -> String {
    format!("{name}-{marker}.test")
}

impl Model {
    pub(crate) fn new(name: &str) -> anyhow::Result<Model> {
        let project = Project::new("", "")?;
        let name = name.to_owned();
        Ok(Model { name, project, last_marker: 0, highest: 0, known: Stored::Absent, pending: None, acknowledged: 0 })
    }

    /// Begins the next change, in a cycle of seven applies and one delete. Returns the client's arguments.
    pub(crate) fn begin(&mut self) -> anyhow::Result<Vec<String>> {
        if self.known != Stored::Absent && self.last_marker % 8 == 7 {
            self.last_marker += 1;
            self.pending = Some(Change::Delete);
            return Ok(["-o", "json", "delete", &self.name].map(str::to_owned).to_vec());
        }
        self.last_marker += 1;
        let (name, marker) = (&self.name, self.last_marker);
        // Two routes and two services carry the marker, so that a mix of two revisions would be detected.
        let route = |domain: &str, service: &str| {
            format!("  - domain: {domain}\n    service: {service}\n    port: 80\n    tls: off\n")
        };
        let jaco = format!(
            "deployment: {name}\nservices:\n  - name: a\n    replicas: 0\n  - name: b\n    replicas: 0\nroutes:\n{}{}",
            route(&domain(name, marker), "a"),
            route(&format!("www.{}", domain(name, marker)), "b"),
        );
        let service = |service: &str| {
            format!("  {service}:\n    image: {WEB_IMAGE}\n    environment:\n      MARK: \"{marker}\"\n")
        };
        self.project.write("jaco.yaml", &jaco)?;
        self.project.write("compose.yml", &format!("services:\n{}{}", service("a"), service("b")))?;
        self.pending = Some(Change::Apply(marker));
        Ok(vec!["-o".to_owned(), "json".to_owned(), "apply".to_owned(), self.project.jaco()])
    }

    /// Records that the pending change was acknowledged with this response.
    pub(crate) fn acknowledge(&mut self, response: &str) -> anyhow::Result<()> {
        let response: Value =
            serde_json::from_str(response).with_context(|| format!("an answer that is no JSON: {response}"))?;
        self.known = match self.pending.take().context("an answer to nothing")? {
            Change::Delete => Stored::Absent,
            Change::Apply(marker) => {
                let number =
                    response["applied_revision"].as_u64().with_context(|| format!("no revision: {response}"))?;
                ensure!(number > self.highest, "revision {number} of {} after {}", self.name, self.highest);
                self.highest = number;
                Stored::Revision { number, marker }
            }
        };
        self.acknowledged += 1;
        Ok(())
    }

    /// Compares the cluster state with the expected state, and then records what was found. The only allowed difference
    /// is the pending change.
    pub(crate) fn check(&mut self, node: &NodeWithoutDocker, routes: &Value) -> anyhow::Result<()> {
        let found = self.found(node, routes)?;
        let (known, pending) = (self.known, self.pending.take());
        let happened = match (pending, found) {
            (Some(Change::Apply(pending)), Stored::Revision { number, marker }) => {
                marker == pending && number > self.highest
            }
            (Some(Change::Delete), Stored::Absent) => true,
            (Some(Change::Apply(_) | Change::Delete) | None, _) => false,
        };
        ensure!(
            found == known || happened,
            "{}: {known:?} was acknowledged, {pending:?} open, {found:?} found",
            self.name
        );
        if let Stored::Revision { number, .. } = found {
            self.highest = self.highest.max(number);
        }
        self.known = found;
        Ok(())
    }

    /// Reads the stored state, and checks that all its parts have the same marker.
    fn found(&self, node: &NodeWithoutDocker, routes: &Value) -> anyhow::Result<Stored> {
        let mut own: Vec<&str> = routes
            .as_array()
            .into_iter()
            .flatten()
            .filter(|route| route["deployment"] == self.name.as_str())
            .filter_map(|route| route["domain"].as_str())
            .collect();
        own.sort_unstable();
        let response = node.host().jaco(&["-o", "json", "get", "deployment", &self.name])?;
        if response.status == 4 {
            ensure!(own.is_empty(), "{} is not there, but these routes are: {own:?}", self.name);
            return Ok(Stored::Absent);
        }
        ensure!(response.status == 0, "{response:?}");
        let deployment: Value = serde_json::from_str(&response.stdout)?;
        let text = |key: &str| deployment[key].as_str().unwrap_or_default();
        let marker: u64 = text("compose_yaml")
            .split("MARK: \"")
            .nth(1)
            .and_then(|rest| rest.split('"').next())
            .and_then(|marker| marker.parse().ok())
            .with_context(|| format!("no mark in {deployment}"))?;
        let compose_agrees = text("compose_yaml").matches(&format!("MARK: \"{marker}\"")).count() == 2;
        let jaco_agrees = text("jaco_yaml").matches(&format!("{}\n", domain(&self.name, marker))).count() == 2;
        ensure!(compose_agrees && jaco_agrees, "two manifests in one revision: {deployment}");
        let wanted = [domain(&self.name, marker), format!("www.{}", domain(&self.name, marker))];
        ensure!(own == wanted, "{} has mark {marker} and these routes: {own:?}", self.name);
        let number = deployment["applied_revision"].as_u64().context("no applied revision")?;
        let history = node.json(&["history", &self.name])?;
        let active: Vec<u64> = history["revisions"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|revision| revision["active"] == true)
            .filter_map(|revision| revision["revision"].as_u64())
            .collect();
        ensure!(active == [number], "the active revision is {number}, but the history says {history}");
        Ok(Stored::Revision { number, marker })
    }
}
