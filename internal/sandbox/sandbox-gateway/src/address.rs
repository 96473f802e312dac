//! Determines the target of a request from its headers. Does no I/O.

use http::{HeaderMap, StatusCode, header};

use crate::response::HttpError;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Api,
    Port { id: String, port: u16 },
}

pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Returns the sandbox domain and the target.
pub(crate) fn parse(headers: &HeaderMap) -> Result<(String, Target), HttpError> {
    let host = text(headers, header::HOST.as_str()).unwrap_or_default().to_ascii_lowercase();
    let host = host.split(':').next().unwrap_or_default().trim_end_matches('.');
    let (label, domain) = host.split_once('.').unwrap_or_default();
    let target = match label {
        "api" => Some(Target::Api),
        // For clients that use one URL for all sandboxes. Only the agent is reachable under this name. Other ports are
        // not, because their pages would share one origin.
        "sandbox" => {
            text(headers, "e2b-sandbox-id").map(|id| Target::Port { id: id.to_owned(), port: jaco_sandbox_agent::PORT })
        }
        _ => label
            .split_once('-')
            .and_then(|(port, id)| Some(Target::Port { id: id.to_owned(), port: port.parse().ok()? })),
    };
    let text = "a sandbox hostname must start with a port and the sandbox ID, as in 3000-<id>";
    Ok((domain.to_owned(), target.ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, text))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_selects_the_target_and_headers_cannot_select_a_port() {
        let target = |host: &str| {
            let fields = [("host", host), ("e2b-sandbox-id", "other"), ("e2b-sandbox-port", "80")];
            parse(&HeaderMap::from_iter(fields.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))))
                .ok()
        };
        let port = |id: &str, port| Some(("box.test".to_owned(), Target::Port { id: id.to_owned(), port }));
        assert_eq!(target("3000-ABC.box.test.:8443"), port("abc", 3000));
        assert_eq!(target("sandbox.box.test"), port("other", 49983));
        assert_eq!(target("api.box.test"), Some(("box.test".to_owned(), Target::Api)));
        for wrong in ["70000-abc.box.test", "abc.box.test", ""] {
            assert_eq!(target(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn fuzz_sandbox_host() {
        jaco_fuzz::fuzz(["3000-ABC.box.test.:8443", "api.box.test"], |data| {
            let Ok(host) = header::HeaderValue::from_bytes(data) else { return };
            if let Ok((domain, Target::Port { id, .. })) = parse(&HeaderMap::from_iter([(header::HOST, host)])) {
                assert!(String::from_utf8_lossy(data).to_lowercase().contains(&format!("-{id}.{domain}")));
            }
        });
    }
}
