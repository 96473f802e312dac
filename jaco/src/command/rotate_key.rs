//! Implements `cluster rotate-key`, which re-encrypts all cluster secrets with a new data key.

use std::time::Duration;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::backup::RotatedKey;

/// Default timeout. It is long because every secret is re-encrypted.
const ROTATE: Duration = Duration::from_secs(60);

pub async fn run(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let answer = client.rotate_key(invocation.deadline(ROTATE)).await?;
    invocation.printer().show(&RotatedKey { epoch: answer.epoch })
}
