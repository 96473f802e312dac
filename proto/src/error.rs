//! Encodes typed errors in the gRPC status details, in the same way for every RPC.

use std::collections::BTreeMap;

use jaco_types::{ErrorCode, UserError};
use prost::Message;
use tonic::{Code, Status};

use crate::v1::ErrorDetail;

/// Maximum sizes in bytes of the message, and of all details combined. A status is sent in HTTP/2 headers, and both
/// sides reject a header list larger than 16 KiB, so a longer error would appear as a broken connection.
const MAX_TEXT_BYTES: usize = 2048;
const MAX_DETAILS_BYTES: usize = 4096;

/// Converts an error to a status. JACO's own binaries read the details; the status code is for other gRPC clients.
/// Strings that are too long for a header are truncated.
pub fn to_status(error: &UserError) -> Status {
    let mut remaining = MAX_DETAILS_BYTES;
    let mut details = BTreeMap::new();
    for (name, value) in &error.details {
        let value = truncate(value, MAX_TEXT_BYTES.min(remaining.saturating_sub(name.len())));
        if name.len() + value.len() > remaining {
            break;
        }
        remaining -= name.len() + value.len();
        details.insert(name.clone(), value);
    }
    let detail = ErrorDetail {
        code: error.code.as_str().to_owned(),
        message: truncate(&error.message, MAX_TEXT_BYTES),
        details,
    };
    Status::with_details(
        grpc_code(error.code),
        truncate(&error.message, MAX_STATUS_BYTES),
        detail.encode_to_vec().into(),
    )
}

/// Maximum size in bytes of the message for other gRPC clients. Each byte may expand to three in the header.
const MAX_STATUS_BYTES: usize = 512;

/// Truncates `text` to at most `max_bytes`. Truncated text ends in `…`.
fn truncate(text: &str, max_bytes: usize) -> String {
    const ELLIPSIS: &str = "…";
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(max_bytes.saturating_sub(ELLIPSIS.len()));
    let mut truncate = text.get(..end).unwrap_or_default().to_owned();
    if end > 0 {
        truncate.push_str(ELLIPSIS);
    }
    truncate
}

/// Converts a status to an error. If it contains no typed error, because the transport failed or the server is not
/// JACO, the closest code is used.
pub fn from_status(status: &Status) -> UserError {
    if let Ok(detail) = ErrorDetail::decode(status.details())
        && !detail.code.is_empty()
    {
        return match ErrorCode::parse(&detail.code) {
            Some(code) => UserError { code, message: detail.message, details: detail.details },
            None => UserError { code: ErrorCode::Internal, message: detail.message, details: detail.details }.with(
                "reason",
                format!("the daemon returned error code {:?}, which this version does not support", detail.code),
            ),
        };
    }
    let message = if status.message().is_empty() { status.code().description() } else { status.message() };
    let code = match status.code() {
        Code::Unavailable | Code::Cancelled | Code::Unknown => ErrorCode::Unreachable,
        Code::DeadlineExceeded => ErrorCode::OutcomeUnknown,
        Code::ResourceExhausted | Code::OutOfRange => ErrorCode::RequestTooLarge,
        Code::Unimplemented => ErrorCode::VersionIncompatible,
        Code::PermissionDenied => ErrorCode::PermissionDenied,
        Code::Unauthenticated => ErrorCode::TokenInvalid,
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::Internal
        | Code::DataLoss => ErrorCode::Internal,
    };
    UserError::new(code, message).with("reason", format!("gRPC status {:?}", status.code()))
}

/// Returns the gRPC code for an error. It is derived from the exit code, so that a new error code needs no entry here.
fn grpc_code(code: ErrorCode) -> Code {
    match (code, code.exit_code()) {
        (ErrorCode::RequestTooLarge, _) => Code::ResourceExhausted,
        (ErrorCode::OutcomeUnknown, _) => Code::DeadlineExceeded,
        (ErrorCode::NotSupportedYet, _) => Code::Unimplemented,
        (_, 2 | 3) => Code::InvalidArgument,
        (_, 4) => Code::NotFound,
        (_, 5) => Code::PermissionDenied,
        (_, 6) => Code::Unavailable,
        (_, 7) => Code::FailedPrecondition,
        (_, 8) => Code::DeadlineExceeded,
        (_, 9) => Code::Aborted,
        (_, _) => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips() {
        for code in ErrorCode::ALL {
            let error = UserError::new(*code, "what happened").with("field", "a.b");
            assert_eq!(from_status(&to_status(&error)), error);
        }
    }

    #[test]
    fn oversized_error_is_truncated_and_keeps_its_code() {
        let error = UserError::new(ErrorCode::ValidationFailed, "ä".repeat(100_000))
            .with("a", "x".repeat(100_000))
            .with("b", "y".repeat(100_000))
            .with("z", "end");
        let status = to_status(&error);
        assert!(status.details().len() <= MAX_TEXT_BYTES + MAX_DETAILS_BYTES + 200, "{}", status.details().len());
        assert!(status.message().len() <= MAX_STATUS_BYTES);
        let read = from_status(&status);
        assert_eq!(read.code, error.code);
        assert!(read.message.starts_with("ää") && read.message.ends_with('…'));
        assert_eq!(read.details["a"].len(), MAX_TEXT_BYTES);
    }

    #[test]
    fn a_status_without_details_gets_the_nearest_code() {
        assert_eq!(from_status(&Status::unavailable("connection refused")).code, ErrorCode::Unreachable);
        assert_eq!(from_status(&Status::out_of_range("message too long")).code, ErrorCode::RequestTooLarge);
        assert_eq!(from_status(&Status::internal("")).code, ErrorCode::Internal);
    }

    #[test]
    fn a_code_of_a_newer_daemon_keeps_its_text() {
        let detail = ErrorDetail { code: "from_the_future".into(), message: "m".into(), details: Default::default() };
        let error = from_status(&Status::with_details(Code::Internal, "m", detail.encode_to_vec().into()));
        assert_eq!(error.code, ErrorCode::Internal);
        assert!(error.details["reason"].contains("from_the_future"));
    }
}
