//! Reads and sets the sticky session cookie that pins a client to a replica. Does no I/O.
//!
//! The cookie name is a hash of the route, and the value is a hash of the container. Every node can therefore interpret
//! it, and it reveals no address.

use http::header::{COOKIE, HeaderMap, SET_COOKIE};

use crate::listen::Scheme;
use crate::routes::live_route::LiveRoute;

fn name(route: &LiveRoute) -> String {
    format!("jaco_{:08x}", route.state.id >> 32)
}

/// Returns the upstream ID from the request's cookie.
pub(super) fn read(route: &LiveRoute, headers: &HeaderMap) -> Option<u64> {
    let start = name(route) + "=";
    let mut cookies = headers.get_all(COOKIE).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(start.as_bytes()))?;
    u64::from_str_radix(str::from_utf8(value).ok()?, 16).ok()
}

pub(super) fn set(route: &LiveRoute, upstream: u64, scheme: Scheme, headers: &mut HeaderMap) {
    let secure = if scheme == Scheme::Https { "; Secure" } else { "" };
    if let Ok(cookie) = format!("{}={upstream:016x}; Path=/; HttpOnly; SameSite=Lax{secure}", name(route)).parse() {
        headers.append(SET_COOKIE, cookie);
    }
}
