//! `image`: lists the images of the cluster, and frees the room of those that it does not need.

use std::time::Duration;

use clap::Subcommand;
use jaco_proto::v1::{ListImagesRequest, PruneImagesRequest};
use jaco_types::{ErrorCode, UserError};

use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::image;

/// A node has four minutes for its part.
const PRUNE: Duration = Duration::from_secs(300);

/// The commands below `image`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// The images of the kept revisions, their copies and users.
    #[command(alias = "ls")]
    List,
    /// Remove the images that JACO brought and no revision needs.
    Prune {
        /// Only show what would be removed.
        #[arg(long)]
        dry_run: bool,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match *command {
        Command::List => {
            let listed = client.image_list(ListImagesRequest {}, invocation.deadline(NORMAL)).await?;
            invocation.printer().show(&image::list(listed))
        }
        Command::Prune { dry_run } => {
            let nodes = client.image_prune(PruneImagesRequest { dry_run }, invocation.deadline(PRUNE)).await?.nodes;
            invocation.printer().show(&image::pruned(&nodes, dry_run))?;
            let errors = Vec::from_iter(nodes.iter().filter(|node| !node.error.is_empty()).map(|node| {
                let text = format!("{} is not fully pruned: {}", node.hostname, node.error);
                UserError::new(ErrorCode::DockerError, text).with("hostname", &node.hostname)
            }));
            if errors.is_empty() { Ok(()) } else { Err(Failure::Errors(errors)) }
        }
    }
}
