//! `cluster recover`: runs `jacod recover`, which does the work, and prints its result.

use clap::Args;

use super::restore::show;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::backup::Recovered;

/// Arguments of `cluster recover`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Do it: the majority of the cluster is lost for good.
    #[arg(long)]
    yes: bool,
    /// No other node of the cluster runs, nor will before it has joined anew: exclusive replicas may start.
    #[arg(long)]
    old_nodes_are_off: bool,
}

/// Printed before a recovery that the operator has confirmed with `--yes`.
const WARNING: &str = "this node becomes the only member of the cluster: what only the other nodes have is lost, and \
     they are refused until each has joined anew; make sure that none of them still runs";

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("cluster recover")?;
    if arguments.yes {
        invocation.warn(WARNING);
    }
    let flags = [(arguments.yes, "--yes"), (arguments.old_nodes_are_off, "--old-nodes-are-off")];
    let given = flags.into_iter().filter(|(given, _)| *given).map(|(_, flag)| flag.into());
    show::<Recovered>(std::iter::once("recover".into()).chain(given).collect(), invocation).await
}
