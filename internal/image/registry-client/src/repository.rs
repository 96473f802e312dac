//! Parses image names by Docker's rules. A valid name is safe in a URL and in a path.

use std::fmt;
use std::net::Ipv6Addr;

use url::Url;

const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_API: &str = "registry-1.docker.io";
const MAX_NAME_BYTES: usize = 255;
const MAX_TAG_BYTES: usize = 128;

/// A fully qualified image name without tag or digest. It is displayed as `host/path`, which [`Repository::of`] can
/// parse.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Repository {
    registry: String,
    path: String,
}

impl Repository {
    /// Parses the repository from an image reference in a compose file. Returns `None` for an invalid name or an image
    /// ID.
    pub fn of(image: &str) -> Option<Repository> {
        if is_hex(image.strip_prefix("sha256:").unwrap_or(image), 64) {
            return None;
        }
        let name = match image.split_once('@') {
            Some((name, digest)) => is_digest(digest).then_some(name)?,
            None => image,
        };
        let name = match name.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => is_tag(tag).then_some(name)?,
            _ => name,
        };
        // This must match the rule by which `RegistryCredential` selects credentials, or a password could be sent to
        // another host.
        let is_registry_host =
            |first: &str| first == "localhost" || first.contains(|c: char| ".:".contains(c) || c.is_uppercase());
        let (registry, path) = match name.split_once('/') {
            Some(("index.docker.io", path)) => (DOCKER_HUB, path),
            Some((first, path)) if is_registry_host(first) => (first, path),
            _ => (DOCKER_HUB, name),
        };
        let prefix = if registry == DOCKER_HUB && !path.contains('/') { "library/" } else { "" };
        let path = format!("{prefix}{path}");
        let is_valid =
            registry.len() + path.len() < MAX_NAME_BYTES && is_registry(registry) && path.split('/').all(is_component);
        is_valid.then(|| Repository { registry: registry.to_owned(), path })
    }

    /// Returns `host[:port]`, or `docker.io` for Docker Hub.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the URL of a resource such as `manifests/latest`.
    pub(crate) fn url(&self, scheme: &str, resource: &str) -> Result<Url, url::ParseError> {
        let host = if self.registry == DOCKER_HUB { DOCKER_HUB_API } else { &self.registry };
        Url::parse(&format!("{scheme}://{host}/v2/{}/{resource}", self.path))
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.registry, self.path)
    }
}

fn is_registry(text: &str) -> bool {
    let is_bare_ipv6 = text.ends_with(']');
    let (host, port) = match text.rsplit_once(':') {
        Some(parts) if !is_bare_ipv6 => parts,
        Some(_) | None => (text, "443"),
    };
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host.split('.').all(is_label),
    };
    is_host && port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// Whether the text is lowercase letters and digits, separated by `.`, `_`, `__` or dashes.
fn is_component(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |between: &str| matches!(between, "." | "_" | "__") || between.bytes().all(|byte| byte == b'-');
    text.starts_with(is_plain) && text.ends_with(is_plain) && text.split(is_plain).all(is_separator)
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn is_tag(text: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= MAX_TAG_BYTES && text.starts_with(is_word) && text.chars().all(|c| is_word(c) || ".-".contains(c))
}

pub(crate) fn is_digest(text: &str) -> bool {
    match text.split_once(':') {
        Some(("sha256", hex)) => is_hex(hex, 64),
        Some(("sha384", hex)) => is_hex(hex, 96),
        Some(("sha512", hex)) => is_hex(hex, 128),
        _ => false,
    }
}
