//! Implements `volume prune`, which deletes anonymous volumes that belong to no replica, and the old data that is kept
//! after a restore.

use clap::Args;
use jaco_client::Client;
use jaco_proto::v1::{ListVolumesResponse, Volume};
use jaco_types::{ErrorCode, UserError};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{Transfer, VolumeCommand};
use crate::view::volume::{name, pruned};

/// Arguments of `volume prune`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Only prune the data of this deployment, even if it was deleted.
    deployment: Option<String>,
    /// Only show what would be deleted.
    #[arg(long)]
    dry_run: bool,
}

/// Returns the volumes to prune. Never includes named volumes, project files, diverged copies (which have writes that
/// no other copy has), or a copy that could replace a replica's missing copy.
fn prunable<'a>(listing: &'a ListVolumesResponse, deployment: Option<&str>) -> Vec<&'a Volume> {
    let may_replace_missing = |volume: &Volume| {
        let mut missing_in_use = listing.missing.iter().filter(|missing| !missing.services.is_empty());
        missing_in_use.any(|missing| (&missing.deployment, &missing.source) == (&volume.deployment, &volume.source))
    };
    // Keep a copy if some node did not respond and no responding node has the current copy (the one that replicas use).
    // The current copy may no longer exist on the unresponsive node.
    let is_unconfirmed = |volume: &Volume| {
        let is_valid_copy = |other: &Volume| {
            !other.is_older && (&other.deployment, &other.source) == (&volume.deployment, &volume.source)
        };
        !listing.unanswered.is_empty() && !listing.volumes.iter().any(is_valid_copy)
    };
    let unused = listing
        .volumes
        .iter()
        .filter(|volume| volume.is_anonymous && volume.services.is_empty() && volume.divergence.is_none());
    let is_selected = |volume: &&Volume| deployment.is_none_or(|deployment| deployment == volume.deployment);
    unused
        .chain(&listing.replaced)
        .filter(|volume| !may_replace_missing(volume) && !is_unconfirmed(volume))
        .filter(is_selected)
        .collect()
}

pub(super) async fn run(
    arguments: &Arguments,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let volumes = prunable(listing, arguments.deployment.as_deref());
    if arguments.dry_run {
        return invocation.printer().show(&pruned(&volumes, true));
    }
    let mut removed = Vec::new();
    let mut errors = Vec::new();
    for volume in volumes {
        match remove(client, volume, invocation).await {
            Ok(()) => removed.push(volume),
            // The node deleted it after the listing, because it was empty or its 7-day retention expired.
            Err(error) if error.code == ErrorCode::VolumeNotFound => {}
            Err(error) => errors.push(error.with("volume", name(volume))),
        }
    }
    invocation.printer().show(&pruned(&removed, false))?;
    if errors.is_empty() { Ok(()) } else { Err(Failure::Errors(errors)) }
}

async fn remove(client: &Client, volume: &Volume, invocation: &Invocation<'_>) -> Result<(), UserError> {
    Transfer::of_volume(client, volume, VolumeCommand::Remove, invocation).await?.next().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prunes_unused_anonymous_and_replaced_volumes_but_never_the_last_copy() {
        let volume = |source: &str, is_anonymous, is_used: bool| Volume {
            deployment: "shop".into(),
            source: source.into(),
            is_anonymous,
            services: Vec::from_iter(is_used.then(|| "db".to_owned())),
            ..Default::default()
        };
        let listing = ListVolumesResponse {
            volumes: vec![
                volume("named", false, false),
                volume("used", true, true),
                volume("left", true, false),
                volume("lost", true, false),
                Volume { divergence: Some(Default::default()), ..volume("diverged", true, false) },
            ],
            missing: vec![volume("lost", true, true)],
            replaced: vec![volume("replaced", false, false), volume("lost", false, false)],
            ..Default::default()
        };
        assert_eq!(Vec::from_iter(prunable(&listing, None).iter().map(|volume| &volume.source)), ["left", "replaced"]);
        assert!(prunable(&listing, Some("blog")).is_empty());
    }
}
