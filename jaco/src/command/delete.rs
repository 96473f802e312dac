//! Implements `delete`, which deletes a deployment.

use clap::Args;
use jaco_proto::v1::DeleteRequest;

use super::{NORMAL_TIMEOUT, WAIT_TIMEOUT};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::progress::Progress;
use crate::text::one_line;
use crate::view::change::Deleted;
use crate::wait::until_gone;

/// Arguments of `delete`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco delete shop --wait   wait until the containers are removed")]
pub struct Arguments {
    /// The deployment.
    deployment: String,
    /// Wait until its containers are removed.
    #[arg(long)]
    wait: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let wait_deadline = invocation.deadline(WAIT_TIMEOUT);
    let request = DeleteRequest { deployment: arguments.deployment.clone(), request_id: None };
    let response = client.delete(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    if !response.previews.is_empty() && invocation.is_text_output() {
        invocation
            .note(&format!("Its previews are kept until they expire: {}", one_line(&response.previews.join(", "))));
    }
    if !response.kept_volumes.is_empty() && invocation.is_text_output() {
        let volumes = one_line(&response.kept_volumes.join(", "));
        invocation.note(&format!("These volumes are kept until you run `jaco volume remove`: {volumes}"));
    }
    if response.was_preview && invocation.is_text_output() {
        invocation.note("This is a preview, so its volumes are also deleted, unless another deployment mounts them.");
    } else if invocation.is_verbose() {
        // In `docker compose down`, `-v` removes the volumes.
        invocation.note("Note: -v means --verbose here. Named volumes are kept; remove them with `jaco volume remove`");
    }
    if arguments.wait {
        let mut progress = Progress::new(invocation);
        until_gone(&client, &response.deployment, response.index, wait_deadline, &mut progress).await?;
    }
    invocation.printer().show(&Deleted { deployment: response.deployment, deleted: true })
}
