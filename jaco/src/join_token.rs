//! Issues join tokens.

use std::time::Duration;

use clap::ValueEnum;
use jaco_client::{Client, Deadline, secrets};
use jaco_proto::v1::{IssueJoinTokenRequest, IssueJoinTokenResponse, NodeRole};
use jaco_types::{ErrorCode, UserError};

/// The value of `--role`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Holds the cluster state and all keys.
    #[default]
    Manager,
    /// Receives only what its own replicas need.
    Worker,
}

/// Returns a new token, and the daemon's response.
pub async fn issue(
    client: &Client,
    role: Role,
    ttl: Duration,
    deadline: Deadline,
) -> Result<(String, IssueJoinTokenResponse), UserError> {
    let secret = secrets::new_token()?;
    let request = IssueJoinTokenRequest {
        token_hash: secret.hash().to_string(),
        ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        request_id: None,
        role: if role == Role::Worker { NodeRole::Worker } else { NodeRole::Manager }.into(),
    };
    let response = client.issue_join_token(request, deadline).await?;
    // An older daemon has issued a token for a manager. Its secret is never shown.
    if role == Role::Worker && response.role() != NodeRole::Worker {
        let text = "this jacod does not support workers; upgrade all nodes first";
        return Err(UserError::new(ErrorCode::VersionIncompatible, text));
    }
    Ok((secrets::join_token(&secret, &response.ca_fingerprint)?, response))
}
