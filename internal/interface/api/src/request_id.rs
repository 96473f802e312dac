//! Validates the request ID that makes the retry of a change idempotent.

use jaco_proto::v1;
use jaco_state::RequestId;
use jaco_types::{ErrorCode, UserError};

/// Errors: `validation_failed` if an ID is present and does not have 16 bytes.
pub(crate) fn request_id(id: Option<v1::RequestId>) -> Result<Option<RequestId>, UserError> {
    let Some(id) = id else { return Ok(None) };
    let token: [u8; 16] = id.token.try_into().map_err(|token: Vec<u8>| {
        UserError::new(
            ErrorCode::ValidationFailed,
            format!("a request ID must be 16 bytes long, but this one is {}", token.len()),
        )
        .with("field", "request_id.token")
    })?;
    Ok(Some(RequestId { base_index: id.base_index, token }))
}
