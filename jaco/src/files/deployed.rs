//! Compares the project files with the active revision, to find the notes that the user has already seen and the
//! deployment's parsing mode, which an apply keeps.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_client::Client;
use jaco_manifest::model::Options;
use jaco_manifest::project_paths::normalize;
use jaco_manifest::yaml::{Budget, Node, load};
use jaco_manifest::{ParsingMode, SourceNames, client_comments, empty_comment, resolve, with_mode_marker};
use jaco_proto::v1::{ClusterStatusRequest, GetDeploymentRequest, GetDeploymentResponse};
use jaco_types::{ClusterMeta, ErrorCode, UserError};

use super::manifest::{Manifest, read};
use super::project::Selection;
use crate::invocation::Invocation;
use crate::view::remark::Remark;

/// Timeout for fetching a deployment, the same as for the apply itself.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The project files, parsed in each mode that the deployment may have.
pub struct Candidates {
    /// In the explicitly chosen mode, or else in `compose`.
    primary: Manifest,
    /// Present unless a mode was chosen.
    compose_up: Option<Manifest>,
    /// Present if that mode gives a different result than `primary`.
    earlier: Option<Manifest>,
}

/// What the cluster knows about the candidates.
pub struct Deployed {
    active: Option<GetDeploymentResponse>,
    /// The deployment with the name that the earlier mode gives.
    active_earlier: Option<GetDeploymentResponse>,
    has_compose_up: bool,
}

/// The candidate to apply.
pub struct Choice {
    pub manifest: Manifest,
    /// The notes that the active revision produced, or `None` for a new deployment.
    seen: Option<BTreeSet<NoteKey>>,
    /// The project paths that the active revision mounts and that existed when it was applied.
    pub populated_paths: BTreeSet<String>,
}

/// Identifies a note by its `feature` detail and the path of its field.
type NoteKey = (Option<String>, Option<String>);

fn request_texts(manifest: &Manifest) -> Option<(&str, &str)> {
    manifest.texts.as_ref().map(|texts| (texts.jaco_yaml.as_str(), texts.compose_yaml.as_str()))
}

impl Candidates {
    pub fn of(selection: &Selection, invocation: &Invocation<'_>) -> Candidates {
        let default = read(selection, invocation.environment());
        if default.is_mode_explicit {
            return Candidates { primary: default, compose_up: None, earlier: None };
        }
        let [primary, earlier] = [ParsingMode::Compose, ParsingMode::Earlier].map(|mode| {
            let mut selection = selection.clone();
            selection.reading = Some(mode);
            let mut manifest = read(&selection, invocation.environment());
            manifest.is_mode_explicit = false;
            manifest
        });
        let earlier = Some(earlier).filter(|earlier| request_texts(earlier) != request_texts(&primary));
        Candidates { primary, compose_up: Some(default), earlier }
    }

    /// Returns whether the files are invalid in every parsing mode.
    pub fn are_rejected(&self) -> bool {
        [&self.primary].into_iter().chain(&self.compose_up).all(|own| own.texts.is_none()) && self.earlier.is_none()
    }

    /// Returns the choice to use when the cluster cannot be queried.
    pub fn offline_choice(self) -> Choice {
        Choice { manifest: self.compose_up.unwrap_or(self.primary), seen: None, populated_paths: BTreeSet::new() }
    }

    /// Fetches what [`Candidates::choose`] needs.
    pub async fn look_up(&self, client: &Client, invocation: &Invocation<'_>) -> Result<Deployed, UserError> {
        let [active, active_earlier] = self.active_revisions(client, invocation).await?;
        let is_requested = self.primary.texts.as_ref().is_some_and(|own| own.parsing_mode == ParsingMode::ComposeUp);
        // An older daemon would store the marker without acting on it, and switch the mode after its upgrade.
        let has_compose_up = (is_requested || active.is_none()) && {
            let status = client.cluster_status(ClusterStatusRequest {}, invocation.deadline(REQUEST_TIMEOUT)).await?;
            status.feature_level >= ClusterMeta::COMPOSE_UP_LEVEL
        };
        if is_requested && !has_compose_up {
            let text = "a node runs a version that does not support `reading: compose-up`; upgrade all nodes first";
            return Err(UserError::new(ErrorCode::VersionIncompatible, text));
        }
        Ok(Deployed { active, active_earlier, has_compose_up })
    }

    /// Fetches the active revision for the deployment name of each parsing mode.
    async fn active_revisions(
        &self,
        client: &Client,
        invocation: &Invocation<'_>,
    ) -> Result<[Option<GetDeploymentResponse>; 2], UserError> {
        let active = async |manifest: Option<&Manifest>| {
            let Some(name) = manifest.and_then(|manifest| manifest.name.clone()) else { return Ok(None) };
            let request = GetDeploymentRequest { name, revision: None, with_changes: false };
            match client.get_deployment(request, invocation.deadline(REQUEST_TIMEOUT)).await {
                Err(error) if error.code == ErrorCode::DeploymentNotFound => Ok(None),
                response => response.map(Some),
            }
        };
        let is_denied = |error: &UserError| error.code == ErrorCode::PermissionDenied;
        match (active(Some(&self.primary)).await, active(self.earlier.as_ref()).await) {
            (Ok(None), Err(error)) if is_denied(&error) => Err(self.earlier_name_denied_error()),
            // Ignore `permission_denied` here. The apply itself reports why a token may not create a deployment.
            (primary, earlier) => {
                let ignore_denied = |found: Result<_, UserError>| match found {
                    Err(error) if is_denied(&error) => Ok(None),
                    found => found,
                };
                Ok([ignore_denied(primary)?, ignore_denied(earlier)?])
            }
        }
    }

    /// Returns the error for a token that cannot access the deployment under the name that the earlier parsing mode
    /// gives it. If that deployment exists, a new one would start without its data.
    fn earlier_name_denied_error(&self) -> UserError {
        let name =
            |manifest: Option<&Manifest>| manifest.and_then(|manifest| manifest.name.clone()).unwrap_or_default();
        let new = name(Some(&self.primary));
        let earlier = name(self.earlier.as_ref());
        let text = format!(
            "this project may already be deployed as {earlier}, which this token cannot access; if it is not, pass \
             `--reading compose-up` to create the new deployment {new}"
        );
        UserError::new(ErrorCode::PermissionDenied, text).with("deployment", earlier)
    }

    /// Keeps the mode of an existing deployment, and gives a new one the newest mode that the cluster supports.
    pub fn choose(self, Deployed { active, active_earlier, has_compose_up }: Deployed) -> Choice {
        let mode_of = |active: &Option<GetDeploymentResponse>| {
            active.as_ref().map(|active| ParsingMode::of_text(&active.compose_yaml))
        };
        let keeps_earlier = mode_of(&active).or(mode_of(&active_earlier)) == Some(ParsingMode::Earlier);
        let is_compose_up = mode_of(&active).map_or(has_compose_up, |mode| mode == ParsingMode::ComposeUp);
        let mut manifest = self.compose_up.filter(|_| is_compose_up).unwrap_or(self.primary);
        let differs = self.earlier.is_some();
        if keeps_earlier && let Some(mut earlier) = self.earlier {
            earlier.remarks.push(Remark::plain("warning", earlier_mode_warning(&manifest, &earlier)));
            return Choice {
                manifest: earlier,
                seen: active_earlier.as_ref().map(note_keys),
                populated_paths: populated_paths_of(active_earlier.as_ref()),
            };
        }
        // Add no marker for a deployment that uses the earlier mode, as long as both modes give the same result.
        let is_chosen = manifest.is_mode_explicit;
        if let Some(texts) = manifest.texts.as_mut().filter(|texts| texts.parsing_mode == ParsingMode::Compose)
            && (differs || is_chosen || mode_of(&active) != Some(ParsingMode::Earlier))
        {
            texts.compose_yaml = with_mode_marker(&texts.compose_yaml, differs);
        }
        if let Some(texts) = manifest.texts.as_mut().filter(|texts| texts.parsing_mode != ParsingMode::ComposeUp)
            && is_chosen
            && is_compose_up
            && active.is_some()
        {
            texts.compose_yaml = jaco_manifest::with_leave_marker(&texts.compose_yaml);
        }
        Choice { manifest, seen: active.as_ref().map(note_keys), populated_paths: populated_paths_of(active.as_ref()) }
    }
}

fn earlier_mode_warning(compose: &Manifest, earlier: &Manifest) -> String {
    match &compose.name {
        Some(new) if compose.name != earlier.name => format!(
            "Docker Compose would name this project {new}, but the deployment keeps its name and data. `--reading \
             compose` would create a second deployment; pass `--reading earlier` to silence this warning"
        ),
        Some(_) | None => "Docker Compose parses these files differently, but this deployment keeps the parsing \
                           mode of earlier JACO releases. Use `--reading compose --dry-run` to see what would change, \
                           and apply once with `--reading compose` to switch permanently"
            .to_owned(),
    }
}

fn note_keys(active: &GetDeploymentResponse) -> BTreeSet<NoteKey> {
    let resolved = resolve(&active.jaco_yaml, &active.compose_yaml, &SourceNames::default(), &Options::default());
    resolved.diagnostics.iter().map(|found| (found.details.get("feature").cloned(), found.field.clone())).collect()
}

fn populated_paths_of(active: Option<&GetDeploymentResponse>) -> BTreeSet<String> {
    let Some(text) = active.map(|active| &active.compose_yaml) else { return BTreeSet::new() };
    // Redacted values may prevent the text from resolving, so read its mounts directly.
    let Ok(compose) = load("compose.yaml", text.as_bytes(), Budget::default()) else { return BTreeSet::new() };
    let services = compose.get("services").map(Node::entries).unwrap_or_default().iter();
    let mounts = services.filter_map(|service| service.value.get("volumes")?.as_list()).flatten();
    let sources = mounts.filter_map(|mount| mount.get("source").unwrap_or(mount).as_str()?.split(':').next());
    sources.map(normalize).filter(|path| !client_comments(text).any(|line| line == empty_comment(path))).collect()
}

impl Choice {
    /// Filters out the notes that the previous apply already printed. Warnings are always repeated.
    pub fn unseen(&self, remarks: &[Remark]) -> Vec<Remark> {
        let is_seen = |remark: &Remark| {
            let (Some(seen), "note") = (&self.seen, remark.severity) else { return false };
            match remark.details.get("feature") {
                Some(feature) => seen.contains(&(Some(feature.clone()), remark.details.get("field").cloned())),
                None if remark.details.contains_key("variable") => {
                    seen.iter().any(|(feature, _)| feature.as_deref() == Some("environment.unset"))
                }
                // A note without details, or an informational one, says which files are read.
                None => remark.details.is_empty() || remark.details.contains_key("informs"),
            }
        };
        remarks.iter().filter(|remark| !is_seen(remark)).cloned().collect()
    }
}
