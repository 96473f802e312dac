//! Tests the request table in isolation. The `apply` tests cover its effect on requests.

use super::*;

#[test]
fn an_expired_request_is_fully_removed_and_its_token_can_be_reused() {
    let mut table = RequestTable::default();
    let request =
        |index: u64, token: u8| CommittedRequest { index, time_ms: 0, token: [token; 16], reply: Bytes::new() };
    table.insert(request(1, 1));
    table.insert(request(2, 2));
    table.trim(REQUEST_WINDOW + 1);
    assert_eq!((table.by_index.len(), table.by_token.len()), (1, 1));
    assert!(!table.contains(&[1; 16]) && table.contains(&[2; 16]));
    table.insert(request(REQUEST_WINDOW + 1, 1));
    table.trim(REQUEST_WINDOW + 2);
    assert_eq!(table.iter().map(|request| request.index).collect::<Vec<_>>(), [REQUEST_WINDOW + 1]);
    assert_eq!(table.find(&[1; 16]).map(|commit| commit.index), Some(REQUEST_WINDOW + 1));
    assert_eq!(table.by_token.len(), 1);
}
