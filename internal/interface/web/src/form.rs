//! Reads a request body with a size limit and a timeout, and encodes the request ID that makes a form submission idempotent.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use jaco_client::Body;
use jaco_proto::v1::RequestId;
use jaco_types::{ErrorCode, UserError};

/// A form holds only a few names and a number.
const MAX_FORM_BYTES: usize = 4096;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn read_form(body: Body) -> Result<Bytes, UserError> {
    let Ok(Ok(form)) = tokio::time::timeout(FORM_TIMEOUT, Limited::new(body, MAX_FORM_BYTES).collect()).await else {
        let text = format!(
            "the request body is larger than {MAX_FORM_BYTES} bytes or was not received in time; nothing was changed"
        );
        return Err(UserError::new(ErrorCode::Usage, text));
    };
    Ok(form.to_bytes())
}

/// The name of the form field that holds the request ID.
pub(crate) const ID_FIELD: &str = "request";

pub(crate) fn write_id(id: &RequestId) -> String {
    let token = id.token.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
    format!("{}.{token:x}", id.base_index)
}

pub(crate) fn read_id(text: &str) -> Option<RequestId> {
    let (index, token) = text.split_once('.')?;
    Some(RequestId {
        base_index: index.parse().ok()?,
        token: u128::from_str_radix(token, 16).ok()?.to_be_bytes().into(),
    })
}
