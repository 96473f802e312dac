//! Implements `cluster recover`, which runs `jacod recover` and prints its result.

use clap::Args;

use super::restore::show_jacod_result;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::backup::Recovered;

/// Arguments of `cluster recover`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Confirm that the quorum is permanently lost, and recover.
    #[arg(long)]
    yes: bool,
    /// Confirm that all other nodes are off and stay off until they rejoin. Services with `exclusive: true`, which must
    /// never run twice, can then start.
    #[arg(long)]
    old_nodes_are_off: bool,
}

/// Printed before a recovery that the operator has confirmed with `--yes`.
const WARNING: &str = "this node will become the only cluster member: data that exists only on the other nodes is \
                       lost, and those nodes are rejected until they rejoin; make sure that none of them is still \
                       running";

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("cluster recover")?;
    if arguments.yes {
        invocation.warn(WARNING);
    }
    let flags = [(arguments.yes, "--yes"), (arguments.old_nodes_are_off, "--old-nodes-are-off")];
    let passed = flags.into_iter().filter(|(passed, _)| *passed).map(|(_, flag)| flag.into());
    show_jacod_result::<Recovered>(std::iter::once("recover".into()).chain(passed).collect(), invocation).await
}
