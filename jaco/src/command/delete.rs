//! Implements `delete`, which deletes a deployment.

use clap::Args;
use jaco_proto::v1::DeleteRequest;

use super::{NORMAL, WAIT};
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
    let wait_deadline = invocation.deadline(WAIT);
    let request = DeleteRequest { deployment: arguments.deployment.clone(), request_id: None };
    let answer = client.delete(request, invocation.deadline(NORMAL)).await?;
    if !answer.previews.is_empty() && invocation.speaks_text() {
        invocation.note(&format!("Its previews are kept until they expire: {}", one_line(&answer.previews.join(", "))));
    }
    if !answer.kept_volumes.is_empty() && invocation.speaks_text() {
        let volumes = one_line(&answer.kept_volumes.join(", "));
        invocation.note(&format!("These volumes are kept until you run `jaco volume remove`: {volumes}"));
    }
    if answer.was_preview && invocation.speaks_text() {
        invocation.note("This is a preview, so its volumes are also deleted, unless another deployment mounts them.");
    } else if invocation.is_verbose() {
        // In `docker compose down`, this flag removes the volumes.
        invocation.note(
            "Note: -v means --verbose here. Named volumes are kept; remove them with `docker volume rm` on their \
             nodes",
        );
    }
    if arguments.wait {
        let mut progress = Progress::new(invocation);
        until_gone(&client, &answer.deployment, answer.index, wait_deadline, &mut progress).await?;
    }
    invocation.printer().show(&Deleted { deployment: answer.deployment, deleted: true })
}
