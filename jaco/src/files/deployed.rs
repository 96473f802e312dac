//! Compares the files with what the cluster has of them: which reading the deployment has, and which notes its user has seen.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_client::Client;
use jaco_manifest::model::Options;
use jaco_manifest::project_paths::normal;
use jaco_manifest::yaml::{Budget, Node, load};
use jaco_manifest::{Reading, SourceNames, client_comments, empty_comment, resolve, with_reading_mark};
use jaco_proto::v1::{GetDeploymentRequest, GetDeploymentResponse};
use jaco_types::{ErrorCode, UserError};

use super::manifest::{Manifest, read};
use super::project::Selection;
use crate::invocation::Invocation;
use crate::view::remark::Remark;

/// Deadline of a look at a deployment, as for the apply itself.
const CALL: Duration = Duration::from_secs(30);

/// The files in the way of docker compose or in the chosen one, and in the earlier way if that gives another result.
pub struct Candidates {
    first: Manifest,
    earlier: Option<Manifest>,
}

/// The candidate to apply.
pub struct Choice {
    pub manifest: Manifest,
    /// The findings of the active revision; `None` for a new deployment.
    seen: Option<BTreeSet<Finding>>,
    /// The paths of the project that the active revision mounts, and that were not missing then.
    pub filled: BTreeSet<String>,
}

/// A note by its feature and its field.
type Finding = (Option<String>, Option<String>);

fn sent(manifest: &Manifest) -> Option<(&str, &str)> {
    manifest.texts.as_ref().map(|texts| (texts.jaco_yaml.as_str(), texts.compose_yaml.as_str()))
}

impl Candidates {
    pub fn of(selection: &Selection, invocation: &Invocation<'_>) -> Candidates {
        let first = read(selection, invocation.environment());
        let mut selection = selection.clone();
        selection.reading = Some(Reading::Earlier);
        let earlier = (!first.is_chosen).then(|| read(&selection, invocation.environment()));
        Candidates { earlier: earlier.filter(|earlier| sent(earlier) != sent(&first)), first }
    }

    /// Whether no reading accepts the files.
    pub fn are_refused(&self) -> bool {
        self.first.texts.is_none() && self.earlier.is_none()
    }

    /// The choice without a look at the cluster.
    pub fn unasked(self) -> Choice {
        Choice { manifest: self.first, seen: None, filled: BTreeSet::new() }
    }

    /// The active revisions under the names of the two readings.
    pub async fn look_up(
        &self,
        client: &Client,
        invocation: &Invocation<'_>,
    ) -> Result<[Option<GetDeploymentResponse>; 2], UserError> {
        let active = async |manifest: Option<&Manifest>| {
            let Some(name) = manifest.and_then(|manifest| manifest.name.clone()) else { return Ok(None) };
            let request = GetDeploymentRequest { name, revision: None, with_changes: false };
            match client.get_deployment(request, invocation.deadline(CALL)).await {
                Err(error) if error.code == ErrorCode::DeploymentNotFound => Ok(None),
                answer => answer.map(Some),
            }
        };
        let is_denied = |error: &UserError| error.code == ErrorCode::PermissionDenied;
        match (active(Some(&self.first)).await, active(self.earlier.as_ref()).await) {
            (Ok(None), Err(error)) if is_denied(&error) => Err(self.hidden_earlier()),
            // The apply itself says why a token may not make a deployment.
            (first, earlier) => {
                let visible = |found: Result<_, UserError>| match found {
                    Err(error) if is_denied(&error) => Ok(None),
                    found => found,
                };
                Ok([visible(first)?, visible(earlier)?])
            }
        }
    }

    /// A new deployment would start without the data of one that has the earlier name.
    fn hidden_earlier(&self) -> UserError {
        let name =
            |manifest: Option<&Manifest>| manifest.and_then(|manifest| manifest.name.clone()).unwrap_or_default();
        let new = name(Some(&self.first));
        let earlier = name(self.earlier.as_ref());
        let text = format!(
            "this project may exist as {earlier}, which this token may not see. \
             If it does not, `--reading compose` makes the new deployment {new}"
        );
        UserError::new(ErrorCode::PermissionDenied, text).with("deployment", earlier)
    }

    /// Keeps the earlier reading for a deployment that has it. The text of any other gets the mark of its reading.
    pub fn choose(self, [active, of_earlier]: [Option<GetDeploymentResponse>; 2]) -> Choice {
        let reading_of = |active: &Option<GetDeploymentResponse>| {
            active.as_ref().map(|active| Reading::of_text(&active.compose_yaml))
        };
        let keeps_earlier = reading_of(&active).or(reading_of(&of_earlier)) == Some(Reading::Earlier);
        let mut manifest = self.first;
        let differs = self.earlier.is_some();
        if keeps_earlier && let Some(mut earlier) = self.earlier {
            earlier.remarks.push(Remark::plain("warning", kept_warning(&manifest, &earlier)));
            return Choice {
                manifest: earlier,
                seen: of_earlier.as_ref().map(findings),
                filled: filled_paths(of_earlier.as_ref()),
            };
        }
        // The text of an earlier deployment stays as it is while both readings agree.
        let is_chosen = manifest.is_chosen;
        if let Some(texts) = manifest.texts.as_mut().filter(|texts| texts.reading == Reading::Compose)
            && (differs || is_chosen || reading_of(&active) != Some(Reading::Earlier))
        {
            texts.compose_yaml = with_reading_mark(&texts.compose_yaml, differs);
        }
        Choice { manifest, seen: active.as_ref().map(findings), filled: filled_paths(active.as_ref()) }
    }
}

fn kept_warning(compose: &Manifest, earlier: &Manifest) -> String {
    match &compose.name {
        Some(new) if compose.name != earlier.name => format!(
            "docker compose would call this project {new}. The deployment keeps its name and its data; \
             `--reading compose` would make a second one, and `--reading earlier` ends this warning"
        ),
        Some(_) | None => {
            "docker compose reads these files in another way, and this deployment keeps the earlier one. \
                 `--reading compose --dry-run` shows what would change, and one apply with `--reading compose` \
                 switches for good"
                .to_owned()
        }
    }
}

fn findings(active: &GetDeploymentResponse) -> BTreeSet<Finding> {
    let resolved = resolve(&active.jaco_yaml, &active.compose_yaml, &SourceNames::default(), &Options::default());
    resolved.diagnostics.iter().map(|found| (found.details.get("feature").cloned(), found.field.clone())).collect()
}

fn filled_paths(active: Option<&GetDeploymentResponse>) -> BTreeSet<String> {
    let Some(text) = active.map(|active| &active.compose_yaml) else { return BTreeSet::new() };
    // Hidden values may keep the text from being resolved, so its mounts are read directly.
    let Ok(compose) = load("compose.yaml", text.as_bytes(), Budget::default()) else { return BTreeSet::new() };
    let services = compose.get("services").map(Node::entries).unwrap_or_default().iter();
    let mounts = services.filter_map(|service| service.value.get("volumes")?.as_list()).flatten();
    let sources = mounts.filter_map(|mount| mount.get("source").unwrap_or(mount).as_str()?.split(':').next());
    sources.map(normal).filter(|path| !client_comments(text).any(|line| line == empty_comment(path))).collect()
}

impl Choice {
    /// These remarks without the notes that the last apply has printed. A warning is repeated.
    pub fn unseen(&self, remarks: &[Remark]) -> Vec<Remark> {
        let is_seen = |remark: &Remark| {
            let (Some(seen), "note") = (&self.seen, remark.severity) else { return false };
            match remark.details.get("feature") {
                Some(feature) => seen.contains(&(Some(feature.clone()), remark.details.get("field").cloned())),
                None if remark.details.contains_key("variable") => {
                    seen.iter().any(|(feature, _)| feature.as_deref() == Some("environment.unset"))
                }
                // It says which files are read.
                None => remark.details.is_empty() || remark.details.contains_key("informs"),
            }
        };
        remarks.iter().filter(|remark| !is_seen(remark)).cloned().collect()
    }
}
