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
    Nothing,
    /// A revision whose manifest has this marker.
    Revision { number: u64, mark: u64 },
}

/// The expected state of one deployment, as tracked by its writer.
pub(crate) struct Book {
    pub(crate) name: String,
    project: Project,
    last_mark: u64,
    /// The highest revision number seen so far.
    highest: u64,
    /// The state that was last acknowledged, or found after a crash.
    known: Stored,
    /// The change that is still awaiting a response.
    open: Option<Change>,
    pub(crate) acknowledged: usize,
}

fn domain(name: &str, mark: u64) -> String {
    format!("{name}-{mark}.test")
}

impl Book {
    pub(crate) fn new(name: &str) -> anyhow::Result<Book> {
        let project = Project::new("", "")?;
        let name = name.to_owned();
        Ok(Book { name, project, last_mark: 0, highest: 0, known: Stored::Nothing, open: None, acknowledged: 0 })
    }

    /// Begins the next change, in a cycle of seven applies and one delete. Returns the client's arguments.
    pub(crate) fn begin(&mut self) -> anyhow::Result<Vec<String>> {
        if self.known != Stored::Nothing && self.last_mark % 8 == 7 {
            self.last_mark += 1;
            self.open = Some(Change::Delete);
            return Ok(["-o", "json", "delete", &self.name].map(str::to_owned).to_vec());
        }
        self.last_mark += 1;
        let (name, mark) = (&self.name, self.last_mark);
        // Two routes and two services carry the marker, so that a mix of two revisions would be detected.
        let route = |domain: &str, service: &str| {
            format!("  - domain: {domain}\n    service: {service}\n    port: 80\n    tls: off\n")
        };
        let jaco = format!(
            "deployment: {name}\nservices:\n  - name: a\n    replicas: 0\n  - name: b\n    replicas: 0\nroutes:\n{}{}",
            route(&domain(name, mark), "a"),
            route(&format!("www.{}", domain(name, mark)), "b"),
        );
        let service =
            |service: &str| format!("  {service}:\n    image: {WEB_IMAGE}\n    environment:\n      MARK: \"{mark}\"\n");
        self.project.write("jaco.yaml", &jaco)?;
        self.project.write("compose.yml", &format!("services:\n{}{}", service("a"), service("b")))?;
        self.open = Some(Change::Apply(mark));
        Ok(vec!["-o".to_owned(), "json".to_owned(), "apply".to_owned(), self.project.jaco()])
    }

    /// Records that the pending change was acknowledged with this response.
    pub(crate) fn acknowledge(&mut self, answer: &str) -> anyhow::Result<()> {
        let answer: Value =
            serde_json::from_str(answer).with_context(|| format!("an answer that is no JSON: {answer}"))?;
        self.known = match self.open.take().context("an answer to nothing")? {
            Change::Delete => Stored::Nothing,
            Change::Apply(mark) => {
                let number = answer["applied_revision"].as_u64().with_context(|| format!("no revision: {answer}"))?;
                ensure!(number > self.highest, "revision {number} of {} after {}", self.name, self.highest);
                self.highest = number;
                Stored::Revision { number, mark }
            }
        };
        self.acknowledged += 1;
        Ok(())
    }

    /// Compares the cluster state with the expected state, and then records what was found. The only allowed difference
    /// is the pending change.
    pub(crate) fn check(&mut self, node: &NodeWithoutDocker, routes: &Value) -> anyhow::Result<()> {
        let found = self.found(node, routes)?;
        let (known, open) = (self.known, self.open.take());
        let happened = match (open, found) {
            (Some(Change::Apply(open)), Stored::Revision { number, mark }) => mark == open && number > self.highest,
            (Some(Change::Delete), Stored::Nothing) => true,
            (Some(Change::Apply(_) | Change::Delete) | None, _) => false,
        };
        ensure!(
            found == known || happened,
            "{}: {known:?} was acknowledged, {open:?} open, {found:?} found",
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
        let answer = node.host().jaco(&["-o", "json", "get", "deployment", &self.name])?;
        if answer.status == 4 {
            ensure!(own.is_empty(), "{} is not there, but these routes are: {own:?}", self.name);
            return Ok(Stored::Nothing);
        }
        ensure!(answer.status == 0, "{answer:?}");
        let deployment: Value = serde_json::from_str(&answer.stdout)?;
        let text = |key: &str| deployment[key].as_str().unwrap_or_default();
        let mark: u64 = text("compose_yaml")
            .split("MARK: \"")
            .nth(1)
            .and_then(|rest| rest.split('"').next())
            .and_then(|mark| mark.parse().ok())
            .with_context(|| format!("no mark in {deployment}"))?;
        let compose_agrees = text("compose_yaml").matches(&format!("MARK: \"{mark}\"")).count() == 2;
        let jaco_agrees = text("jaco_yaml").matches(&format!("{}\n", domain(&self.name, mark))).count() == 2;
        ensure!(compose_agrees && jaco_agrees, "two manifests in one revision: {deployment}");
        let wanted = [domain(&self.name, mark), format!("www.{}", domain(&self.name, mark))];
        ensure!(own == wanted, "{} has mark {mark} and these routes: {own:?}", self.name);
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
        Ok(Stored::Revision { number, mark })
    }
}
