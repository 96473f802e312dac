//! Implements `whoami`, which shows the identity that the caller is authenticated as, and its permissions.

use jaco_proto::v1::GetOwnTokenRequest;

use super::SHORT_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::token::OwnIdentity;

pub async fn run(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let response =
        invocation.connect().await?.own_token(GetOwnTokenRequest {}, invocation.deadline(SHORT_TIMEOUT)).await?;
    invocation.printer().show(&OwnIdentity::try_from(response)?)
}
