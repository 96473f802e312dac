//! Filters a sandbox list by the parameters of the E2B call, and paginates it. Does no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1;
use percent_encoding::percent_decode_str;

use super::options::unknown;
use crate::response::HttpError;

const MAX_PAGE_SIZE: usize = 100;

/// Returns the page and the token for the next page. `sandboxes` must be sorted newest first.
pub(super) fn page(
    mut sandboxes: Vec<v1::Sandbox>,
    query: &BTreeMap<String, String>,
) -> Result<(Vec<v1::Sandbox>, Option<String>), HttpError> {
    // The token sorts in list order, and stays valid after its sandbox is gone.
    let token = |sandbox: &v1::Sandbox| format!("{:020}{}", sandbox.created_at_ms, sandbox.id);
    let is_ascending = query.get("order").is_some_and(|order| order == "asc");
    let mut limit = MAX_PAGE_SIZE;
    sandboxes.retain(|sandbox| sandbox.state() != v1::sandbox::State::Stopped);
    for (name, value) in query {
        let invalid_value = || HttpError::invalid(format!("invalid value for `{name}`"));
        match name.as_str() {
            "limit" => limit = value.parse::<usize>().map_err(|_| invalid_value())?.clamp(1, MAX_PAGE_SIZE),
            "order" if is_ascending => sandboxes.reverse(),
            "order" => {}
            "nextToken" if is_ascending => sandboxes.retain(|sandbox| token(sandbox) >= *value),
            "nextToken" => sandboxes.retain(|sandbox| token(sandbox) <= *value),
            "template" => sandboxes.retain(|sandbox| sandbox.template == *value),
            "state" => sandboxes.retain(|_| value.split(',').any(|state| state == "running")),
            "startedAfter" => {
                let after_ms = value.parse::<jiff::Timestamp>().map_err(|_| invalid_value())?.as_millisecond();
                sandboxes.retain(|sandbox| sandbox.created_at_ms.cast_signed() >= after_ms);
            }
            "metadata" => {
                // Clients percent-encode each name and value a second time.
                let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
                for (key, wanted) in form_urlencoded::parse(value.as_bytes()) {
                    sandboxes.retain(|sandbox| sandbox.metadata.get(&decoded(&key)) == Some(&decoded(&wanted)));
                }
            }
            _ => return Err(unknown(name)),
        }
    }
    let next = sandboxes.get(limit).map(token);
    sandboxes.truncate(limit);
    Ok((sandboxes, next))
}
