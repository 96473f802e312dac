//! Compares the files with what the cluster has of them: which reading the deployment has, and which notes its user has seen.

use std::collections::BTreeSet;

use jaco_client::Client;
use jaco_manifest::model::Options;
use jaco_manifest::{Reading as Way, SourceNames, resolve, with_reading_mark};
use jaco_proto::v1::{GetDeploymentRequest, GetDeploymentResponse};
use jaco_types::{ErrorCode, UserError};

use super::manifest::{Reading, read};
use super::project::Selection;
use crate::command::SHORT;
use crate::invocation::Invocation;
use crate::view::remark::Remark;

/// The files in the way of docker compose or in the chosen one, and in the earlier way if that gives another deployment.
pub struct Readings {
    first: Reading,
    earlier: Option<Reading>,
}

/// The reading to apply.
pub struct Choice {
    pub reading: Reading,
    /// The findings of the active revision; `None` for a new deployment.
    seen: Option<BTreeSet<Finding>>,
}

/// A note by its feature and its field.
type Finding = (Option<String>, Option<String>);

fn sent(reading: &Reading) -> Option<(&str, &str)> {
    reading.texts.as_ref().map(|texts| (texts.jaco_yaml.as_str(), texts.compose_yaml.as_str()))
}

impl Readings {
    pub fn of(selection: &Selection, invocation: &Invocation<'_>) -> Readings {
        let first = read(selection, invocation.environment());
        let mut selection = selection.clone();
        selection.reading = Some(Way::Earlier);
        let earlier = (!first.is_chosen).then(|| read(&selection, invocation.environment()));
        Readings { earlier: earlier.filter(|earlier| sent(earlier).is_some() && sent(earlier) != sent(&first)), first }
    }

    /// Whether no reading accepts the files.
    pub fn are_refused(&self) -> bool {
        self.first.texts.is_none() && self.earlier.is_none()
    }

    /// The choice without a look at the cluster.
    pub fn unasked(self) -> Choice {
        Choice { reading: self.first, seen: None }
    }

    /// The active revisions under the names of the two readings.
    pub async fn look_up(
        &self,
        client: &Client,
        invocation: &Invocation<'_>,
    ) -> Result<[Option<GetDeploymentResponse>; 2], UserError> {
        let mut found = [None, None];
        for (place, reading) in found.iter_mut().zip([Some(&self.first), self.earlier.as_ref()]) {
            let Some(spec) = reading.and_then(|reading| reading.texts.as_ref()?.spec.as_ref()) else { continue };
            let request = GetDeploymentRequest { name: spec.name.to_string(), revision: None };
            match client.get_deployment(request, invocation.deadline(SHORT)).await {
                Ok(active) => *place = Some(active),
                // The apply itself says why a token may not make this deployment.
                Err(error) if matches!(error.code, ErrorCode::DeploymentNotFound | ErrorCode::PermissionDenied) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Keeps the earlier reading for a deployment that has it. The text of any other gets the mark of its reading.
    pub fn choose(self, [active, of_earlier]: [Option<GetDeploymentResponse>; 2]) -> Choice {
        let way =
            |active: &Option<GetDeploymentResponse>| active.as_ref().map(|active| Way::of_text(&active.compose_yaml));
        let keeps_earlier = way(&active).or(way(&of_earlier)) == Some(Way::Earlier);
        let (mut reading, differs) = (self.first, self.earlier.is_some());
        if let Some(mut earlier) = self.earlier.filter(|_| keeps_earlier) {
            earlier.remarks.push(Remark::plain("warning", kept_warning(&reading, &earlier)));
            return Choice { reading: earlier, seen: of_earlier.as_ref().map(findings) };
        }
        // A text that is sent as it was written, and the unchanged text of an earlier deployment, stay as they are.
        let is_chosen = reading.is_chosen;
        if let Some(texts) = reading.texts.as_mut().filter(|texts| texts.way == Way::Compose)
            && (differs || is_chosen || way(&active).map_or(!texts.is_verbatim, |way| way == Way::Compose))
        {
            texts.compose_yaml = with_reading_mark(&texts.compose_yaml);
        }
        Choice { reading, seen: active.as_ref().map(findings) }
    }
}

fn kept_warning(compose: &Reading, earlier: &Reading) -> String {
    let name = |reading: &Reading| Some(reading.texts.as_ref()?.spec.as_ref()?.name.to_string());
    match name(compose).filter(|new| Some(new) != name(earlier).as_ref()) {
        Some(new) => format!(
            "docker compose would call this project {new}. The deployment keeps its name and its data; `--reading compose` would \
             make a second one, and `--reading earlier` ends this warning"
        ),
        None => "docker compose reads these files in another way, and this deployment keeps the earlier one. `--reading compose \
                 --dry-run` shows what would change, and one apply with `--reading compose` switches for good"
            .to_owned(),
    }
}

fn findings(active: &GetDeploymentResponse) -> BTreeSet<Finding> {
    let resolved = resolve(&active.jaco_yaml, &active.compose_yaml, &SourceNames::default(), &Options::default());
    resolved.diagnostics.iter().map(|found| (found.details.get("feature").cloned(), found.field.clone())).collect()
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
