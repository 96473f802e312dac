//! Plans an apply: determines what the client must build, upload and copy before the daemon can commit the revision.

use std::time::Duration;

use jaco_client::Client;
use jaco_project::Blob;
use jaco_proto::v1::{ApplyRequest, ApplyResponse, ComposeData, ComposeVolume, NeededBuild};
use jaco_types::UserError;

use super::older_daemons;
use crate::files::upload::Upload;
use crate::invocation::Invocation;

/// Default timeout for the dry run. The daemon may wait for registries and then for an unresponsive node.
const PLAN_TIMEOUT: Duration = Duration::from_secs(60);

/// The work that precedes an apply, in the order in which it is done.
pub(super) struct Plan {
    pub(super) builds: Vec<NeededBuild>,
    pub(super) upload: Upload,
    pub(super) copies: Vec<ComposeVolume>,
}

impl Plan {
    /// Sends one dry run, so that nothing is built, uploaded or copied for files that the cluster rejects. Skips the
    /// dry run if the apply needs no preparation.
    pub(super) async fn request(
        client: &Client,
        request: &ApplyRequest,
        blobs: Vec<Blob>,
        invocation: &Invocation<'_>,
    ) -> Result<Plan, UserError> {
        let upload = Upload::find_missing(client, blobs, invocation).await?;
        let has_work =
            !request.builds.is_empty() || upload.sends_files() || request.compose_data() == ComposeData::Copy;
        let mut response = ApplyResponse::default();
        if has_work || older_daemons::needs_check(request) {
            // A dry run that only checks the daemon's version need not query the registries.
            let dry_run = ApplyRequest { dry_run: true, pull: request.pull && has_work, ..request.clone() };
            response = older_daemons::check(request, client.apply(dry_run, invocation.deadline(PLAN_TIMEOUT)).await)?;
        }
        Ok(Plan { builds: response.needed_builds, upload, copies: response.compose_volumes })
    }
}
