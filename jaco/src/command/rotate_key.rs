//! Implements `cluster rotate-key`, which re-encrypts all cluster secrets with a new data key (the key that encrypts
//! secrets in the cluster state).

use std::time::Duration;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::backup::RotatedKey;

/// Default timeout. It is long because every secret is re-encrypted.
const ROTATE_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let response = client.rotate_key(invocation.deadline(ROTATE_TIMEOUT)).await?;
    invocation.printer().show(&RotatedKey { epoch: response.epoch })
}
