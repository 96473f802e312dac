//! Tests the user-facing errors.

use super::*;

#[test]
fn each_error_has_its_code_and_says_what_to_do() {
    let check = Check::Version { kind: Kind::Deployment, key: "web".to_owned(), version: 7 };
    let cases = [
        (ProposeError::CheckFailed { failed: check, index: 9 }, ErrorCode::Conflict),
        (ProposeError::RequestTooOld, ErrorCode::Conflict),
        (ProposeError::TooLarge { unit: "writes", size: 10_001, limit: 10_000 }, ErrorCode::RequestTooLarge),
        (ProposeError::QuotaExceeded { used: 9 << 20, added: 2 << 20, quota: 10 << 20 }, ErrorCode::RequestTooLarge),
        (
            ProposeError::Unencodable { kind: Kind::Route, key: "a".to_owned(), reason: "no".to_owned() },
            ErrorCode::Internal,
        ),
        (ProposeError::NoLeader, ErrorCode::NoLeader),
        (ProposeError::QuorumLost, ErrorCode::QuorumLost),
        (ProposeError::DiskFull, ErrorCode::DiskFull),
        (ProposeError::NotPermitted { reason: "revoked".to_owned() }, ErrorCode::PermissionDenied),
        (ProposeError::NodeRemoved, ErrorCode::NodeRemoved),
        (ProposeError::OutcomeUnknown, ErrorCode::OutcomeUnknown),
        (ProposeError::Stopped, ErrorCode::Unreachable),
    ];
    for (error, code) in cases {
        let user_error = error.user_error();
        assert_eq!(user_error.code, code, "{error:?}");
        assert!(!user_error.message.contains('\n') && user_error.message.len() > 20, "{user_error}");
    }
}

#[test]
fn details_carry_the_facts() {
    let check = Check::Absent { kind: Kind::Claim, key: "port:tcp/80".to_owned() };
    let error = ProposeError::CheckFailed { failed: check, index: 9 }.user_error();
    assert_eq!(error.details.get("index").map(String::as_str), Some("9"));
    assert_eq!(error.details.get("check").map(String::as_str), Some("Claim \"port:tcp/80\" must not exist"));
    let error = ProposeError::TooLarge { unit: "bytes", size: 2, limit: 1 }.user_error();
    assert_eq!(error.details.get("limit").map(String::as_str), Some("1"));
    let error = ProposeError::QuotaExceeded { used: 9 << 20, added: 500, quota: 10 << 20 }.user_error();
    assert_eq!(error.details.get("limit").map(String::as_str), Some("10485760"));
    for needed in ["9.0 MiB of 10.0 MiB (90 %)", "500 more bytes", "jaco delete", "store_quota"] {
        assert!(error.message.contains(needed), "{needed:?} is missing in: {error}");
    }
}
