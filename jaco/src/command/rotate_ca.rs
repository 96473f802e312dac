//! Implements `cluster rotate-ca`, which replaces the cluster CA.

use std::time::Duration;

use clap::Args;
use jaco_proto::v1::RotateCaRequest;
use jaco_types::{ErrorCode, UserError};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::authority::{Invalidated, RotatedCa};

/// Flags of `cluster rotate-ca`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Replace the CA. Without this, only list what would become invalid.
    #[arg(long)]
    yes: bool,
    /// Proceed without absent nodes, which must then be removed and rejoin.
    #[arg(long)]
    drop_old: bool,
}

const ROTATE_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let request = RotateCaRequest { preview: !arguments.yes, drop_old: arguments.drop_old, request_id: None };
    let response = client.rotate_ca(request, invocation.deadline(ROTATE_TIMEOUT)).await?;
    let invalidated = Invalidated::from(&response);
    if !arguments.yes {
        let text = format!("{}. Pass --yes to replace the CA", invalidated.text());
        return Err(UserError::new(ErrorCode::Usage, text).into());
    }
    invocation.printer().show(&RotatedCa::new(response, invalidated))
}
