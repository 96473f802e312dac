//! Implements `image`, which lists the cluster's images and removes unused ones to free disk space.

use std::time::Duration;

use clap::Subcommand;
use jaco_proto::v1::{ClusterImage, ListImagesRequest, PruneImagesRequest, RemoveImageRequest};
use jaco_types::{ErrorCode, UserError};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::facts::RemovedImage;
use crate::view::image;
use crate::view::simple::Sentence;

/// Default timeout for `image prune`. Each node is allowed four minutes.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(300);

/// Subcommands of `image`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the images of stored revisions, the services that use them, and how many nodes have them.
    #[command(alias = "ls")]
    List,
    /// List the running images whose tags have moved in their registries.
    Outdated,
    /// Remove unused images that JACO added to the nodes.
    Prune {
        /// Only show what would be removed.
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a pushed image; existing revisions keep using it.
    #[command(alias = "rm")]
    Remove {
        /// The tag that the image was pushed with.
        image: String,
    },
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    match *command {
        Command::Remove { ref image } => {
            client
                .image_remove(RemoveImageRequest { image: image.clone() }, invocation.deadline(NORMAL_TIMEOUT))
                .await?;
            let text =
                crate::text::one_line(&format!("Removed {image}; the next apply resolves it from its registry."));
            invocation.printer().show(&Sentence::new(text, image, &RemovedImage { image: image.clone() }))
        }
        Command::List => {
            let listed = client.image_list(ListImagesRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
            invocation.printer().show(&image::list(listed))
        }
        Command::Outdated => {
            let listed = client.image_list(ListImagesRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
            let failure = |image: &ClusterImage| {
                let text = format!("cannot check {}: {}", image.image, image.lookup_error);
                (!image.lookup_error.is_empty()).then(|| UserError::new(ErrorCode::ImagePullFailed, text))
            };
            let mut errors = Vec::from_iter(listed.images.iter().filter_map(failure));
            errors.dedup_by(|one, other| one.message == other.message);
            invocation.printer().show(&image::outdated(listed.images, errors.is_empty()))?;
            if errors.is_empty() { Ok(()) } else { Err(Failure::Errors(errors)) }
        }
        Command::Prune { dry_run } => {
            let pruned = client.image_prune(PruneImagesRequest { dry_run }, invocation.deadline(PRUNE_TIMEOUT)).await?;
            invocation.printer().show(&image::pruned(&pruned, dry_run))?;
            let errors = Vec::from_iter(pruned.nodes.iter().filter(|node| !node.error.is_empty()).map(|node| {
                let text = format!("pruning did not complete on {}: {}", node.hostname, node.error);
                UserError::new(ErrorCode::DockerError, text).with("hostname", &node.hostname)
            }));
            if errors.is_empty() { Ok(()) } else { Err(Failure::Errors(errors)) }
        }
    }
}
