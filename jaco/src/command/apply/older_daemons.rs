//! Rejects an apply that needs a feature which the daemon does not support.
//!
//! An older daemon ignores unknown request fields and would report success. Its response to a dry run shows which
//! fields it supports.

use jaco_proto::v1::{ApplyRequest, ApplyResponse, ComposeData};
use jaco_types::{ErrorCode, UserError};

/// Returns whether a dry run must precede this request.
pub(super) fn needs_check(request: &ApplyRequest) -> bool {
    missing_feature(request, &ApplyResponse::default()).is_some()
}

/// Returns the result of a dry run unchanged, unless it shows that the daemon is too old for `request`.
pub(super) fn check(
    request: &ApplyRequest,
    dry_run: Result<ApplyResponse, UserError>,
) -> Result<ApplyResponse, UserError> {
    let missing = match &dry_run {
        Ok(response) => missing_feature(request, response),
        Err(error) => {
            let rejects_build = error.details.get("feature").is_some_and(|feature| feature == "build");
            (rejects_build && !request.builds.is_empty()).then_some(BUILD)
        }
    };
    let Some(feature) = missing else { return dry_run };
    Err(UserError::new(
        ErrorCode::VersionIncompatible,
        format!("the daemon does not support {feature}; upgrade it first"),
    ))
}

const BUILD: &str = "`build`";

fn missing_feature(request: &ApplyRequest, response: &ApplyResponse) -> Option<&'static str> {
    // An older daemon would create a regular deployment, with the original deployment's secrets and named volumes,
    // instead of a preview.
    if request.is_preview && response.preview.is_none() {
        return Some("--preview");
    }
    if !request.builds.is_empty() && !response.knows_builds {
        return Some(BUILD);
    }
    // A daemon before 0.0.3 would start on empty volumes, let a second deployment of the project (`-p`) write to the
    // first one's data, or ignore `--pull`.
    let needs_0_0_3 = request.compose_data() == ComposeData::Copy || request.is_second || request.pull;
    (needs_0_0_3 && !request.dry_run && !response.knows_compose_data).then_some("--copy-compose-data, --pull or -p")
}
