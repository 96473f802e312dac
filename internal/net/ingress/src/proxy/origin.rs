//! Determines where a request comes from. Only trusted proxies may report a client other than themselves. Does no I/O.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;

use super::headers::{X_FORWARDED_FOR, X_FORWARDED_PROTO};
use crate::listen::Scheme;

/// The client of a request, and the scheme that it used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) address: IpAddr,
    pub(super) scheme: Scheme,
}

impl Origin {
    /// Returns the origin that this trusted proxy reports.
    ///
    /// Each proxy appends its own client to `X-Forwarded-For`. The list is therefore read from the end, up to the first
    /// address that is not a trusted proxy. The client may have forged everything before that.
    pub(super) fn behind_proxy(mut self, headers: &HeaderMap, trusts: impl Fn(IpAddr) -> bool) -> Origin {
        let from_end = |name| {
            headers
                .get_all(name)
                .into_iter()
                .rev()
                .flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b','))
                .map(<[u8]>::trim_ascii)
        };
        for address in from_end(X_FORWARDED_FOR).map_while(parse_address) {
            self.address = address;
            if !trusts(address) {
                break;
            }
        }
        if let Some(scheme) = from_end(X_FORWARDED_PROTO).next() {
            self.scheme = if scheme.eq_ignore_ascii_case(b"https") { Scheme::Https } else { Scheme::Http };
        }
        self
    }
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(bytes).ok()?;
    Some(text.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip())).ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the origin that the proxy 10.0.0.1 reports with these headers. All of 10.0.0.0/8 is trusted.
    fn reported(fields: &[(&'static str, &str)]) -> Origin {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, value.parse().unwrap());
        }
        let proxy = Origin { address: [10, 0, 0, 1].into(), scheme: Scheme::Http };
        proxy.behind_proxy(&headers, |address| matches!(address, IpAddr::V4(v4) if v4.octets()[0] == 10))
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        for (lists, client) in [
            (&[][..], "10.0.0.1"),
            (&["203.0.113.9, 192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            (&["203.0.113.9", "192.0.2.1:4711"], "192.0.2.1"),
            (&["192.0.2.1, ::ffff:10.0.0.2"], "192.0.2.1"),
            (&["[2001:db8::1]:4711"], "2001:db8::1"),
            (&["192.0.2.1, unknown, 10.0.0.2"], "10.0.0.2"),
        ] {
            let fields: Vec<_> = lists.iter().map(|list| ("x-forwarded-for", *list)).collect();
            assert_eq!(reported(&fields).address.to_string(), client, "{lists:?}");
        }
    }

    #[test]
    fn the_scheme_is_that_of_the_last_proxy() {
        let schemes =
            ["HTTPS", "https, http", "http, https", "ftp"].map(|list| reported(&[("x-forwarded-proto", list)]).scheme);
        assert_eq!(schemes, [Scheme::Https, Scheme::Http, Scheme::Https, Scheme::Http]);
    }

    /// Nothing that a client sends can override the address that a trusted proxy appends.
    #[test]
    fn fuzz_forwarded_for() {
        jaco_fuzz::fuzz(["198.51.100.7:80, [2001:db8::1]:443, ::ffff:10.0.0.2, 10.0.0.3"], |data| {
            let sent = data.escape_ascii().to_string();
            reported(&[("x-forwarded-for", &sent), ("x-forwarded-proto", &sent)]);
            let origin = reported(&[("x-forwarded-for", &format!("{sent}, 192.0.2.1"))]);
            assert_eq!(origin.address, IpAddr::from([192, 0, 2, 1]));
        });
    }
}
