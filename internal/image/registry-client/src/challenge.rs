//! Parses `WWW-Authenticate` (RFC 9110, 11.6.1), in which a registry specifies how to authenticate.

use http::HeaderMap;
use http::header::WWW_AUTHENTICATE;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Challenge {
    Basic,
    Bearer(TokenServer),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TokenServer {
    /// The token server's URL.
    pub(crate) realm: String,
    pub(crate) service: String,
    /// Space-separated scopes.
    pub(crate) scope: String,
}

impl Challenge {
    /// Returns the best challenge. Bearer is preferred because it also works without credentials.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Challenge> {
        let fields = headers.get_all(WWW_AUTHENTICATE).iter().map(|field| String::from_utf8_lossy(field.as_bytes()));
        let mut scheme = String::new();
        let mut has_basic = false;
        let mut server = TokenServer::default();
        for element in fields.flat_map(|field| elements(&field)) {
            // An element is `scheme`, `scheme name=value` or `name=value`.
            let (words, value) =
                element.split_once('=').map_or((&*element, None), |(words, value)| (words, Some(value)));
            let words = words.to_ascii_lowercase();
            let mut words = words.split_whitespace();
            let name = value.and_then(|_| words.next_back());
            if let Some(word) = words.next() {
                if !server.realm.is_empty() {
                    break;
                }
                scheme = word.to_owned();
                has_basic |= scheme == "basic";
            }
            let value = value.unwrap_or_default().trim().to_owned();
            match (scheme.as_str(), name) {
                ("bearer", Some("realm")) => server.realm = value,
                ("bearer", Some("service")) => server.service = value,
                ("bearer", Some("scope")) => server.scope = value,
                _ => {}
            }
        }
        if server.realm.is_empty() { has_basic.then_some(Challenge::Basic) } else { Some(Challenge::Bearer(server)) }
    }
}

/// Splits at commas outside quotes, and removes the quotes.
fn elements(field: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut element = String::new();
    let mut is_quoted = false;
    let mut characters = field.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => element.extend(characters.next()),
            ',' if !is_quoted => all.push(std::mem::take(&mut element)),
            other => element.push(other),
        }
    }
    all.push(element);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_registry_challenge() {
        jaco_fuzz::fuzz([r#"Basic realm="a,\"b", Bearer realm="https://a/token",service=b,scope="c:pull""#], |data| {
            let Ok(field) = http::HeaderValue::from_bytes(data) else { return };
            if let Some(Challenge::Bearer(server)) = Challenge::of(&HeaderMap::from_iter([(WWW_AUTHENTICATE, field)])) {
                assert!(!server.realm.trim().is_empty());
            }
        });
    }
}
