//! Finds the rule for a host and a path. Does no I/O.

use std::borrow::Cow;
use std::collections::HashMap;

use http::uri::PathAndQuery;

use crate::routes::path::{self, Target};

#[cfg(test)]
mod tests;

/// Matches rules by exact host, or otherwise by wildcard, and within each host by path prefix.
///
/// A prefix matches complete segments: `/api` matches `/api/x`, but not `/apix`.
#[derive(Debug)]
pub struct Router<T> {
    hosts: HashMap<Box<str>, Host<T>>,
}

#[derive(Debug)]
struct Host<T> {
    catch_all: Option<Rule<T>>,
    prefixes: HashMap<Box<str>, Rule<T>>,
    /// Length in bytes of the longest prefix. It bounds the work that a long path can cause.
    max_prefix_len: usize,
}

#[derive(Debug)]
struct Rule<T> {
    strip: bool,
    value: T,
}

/// The rule that matches a request.
#[derive(Debug, PartialEq, Eq)]
pub struct RouteMatch<'a, T> {
    /// The value that was inserted with the rule.
    pub value: &'a T,
    /// Number of bytes to strip from the start of the path. 0 unless the rule strips its prefix.
    pub strip: usize,
}

impl<T> Default for Router<T> {
    fn default() -> Self {
        Router { hosts: HashMap::new() }
    }
}

impl<T> Router<T> {
    /// Adds a rule, replacing any rule for the same host and path. `path` is a prefix such as `/api`, and need not be
    /// normalized. An empty path, or one with only slashes, is the host's catch-all.
    pub fn insert(&mut self, domain: &str, path: &str, strip: bool, value: T) {
        let host = normalize_host(domain).unwrap_or(Cow::Borrowed(domain)).into_owned().into_boxed_str();
        let host = self.hosts.entry(host).or_insert_with(|| Host {
            catch_all: None,
            prefixes: HashMap::new(),
            max_prefix_len: 0,
        });
        let path = path::normalize_prefix(path);
        let path = path.trim_end_matches('/');
        if path.is_empty() {
            host.catch_all = Some(Rule { strip: false, value });
        } else {
            host.max_prefix_len = host.max_prefix_len.max(path.len());
            host.prefixes.insert(path.into(), Rule { strip, value });
        }
    }

    /// Finds the rule for a target, and the form of the target that the rule matches.
    ///
    /// Some applications treat `%2F` as a slash, so `/admin%2Fx` must not bypass the rule for `/admin`. If the target
    /// matches a different rule when interpreted that way, that rule applies, and the target is forwarded with slashes.
    /// Otherwise `%2F` is preserved.
    pub(crate) fn find_target<'t>(
        &self,
        host: &str,
        target: &'t Target,
    ) -> Option<(RouteMatch<'_, T>, &'t PathAndQuery)> {
        let literal = self.find(host, target.normalized.path());
        if let Some(decoded) = &target.slashes_decoded
            && let Some(found) = self.find(host, decoded.path())
            && !literal.as_ref().is_some_and(|literal| std::ptr::eq(literal.value, found.value))
        {
            return Some((found, decoded));
        }
        literal.map(|found| (found, &target.normalized))
    }

    /// Finds the host's rule with the longest prefix of `path`, or otherwise its catch-all. `host` may be written as in
    /// a `Host` header: in any letter case, and with an optional port or trailing dot. `path` must be normalized.
    pub fn find(&self, host: &str, path: &str) -> Option<RouteMatch<'_, T>> {
        let host = self.host(host)?;
        host.longest_prefix(path)
            .map(|(length, rule)| RouteMatch { value: &rule.value, strip: if rule.strip { length } else { 0 } })
            .or_else(|| host.catch_all.as_ref().map(|rule| RouteMatch { value: &rule.value, strip: 0 }))
    }

    /// Returns whether the target can be forwarded as it was sent, because no application could interpret it as
    /// matching a different rule than its normalized form.
    pub(crate) fn can_forward_as_sent(&self, host: &str, target: &Target) -> bool {
        let Some(host) = self.host(host) else { return true };
        let has_one_rule = host.prefixes.is_empty();
        if has_one_rule {
            return true;
        }
        let sent = target.as_sent().path();
        let normal = target.normalized.path();
        let has_same_prefix = match host.longest_prefix(normal) {
            None => true,
            Some((length, rule)) => {
                let rest = normal.get(..length).and_then(|prefix| sent.strip_prefix(prefix));
                rest.is_some_and(|rest| !(rule.strip && rest.starts_with("//")))
            }
        };
        has_same_prefix && path::is_unambiguous(sent)
    }

    fn host(&self, host: &str) -> Option<&Host<T>> {
        let name = normalize_host(host)?;
        let wildcard = || {
            let is_label = |label: &str| {
                !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            };
            let (_, base) = name.split_once('.').filter(|(label, _)| is_label(label))?;
            self.hosts.get(format!("*.{base}").as_str())
        };
        self.hosts.get(name.as_ref()).or_else(wildcard)
    }
}

impl<T> Host<T> {
    fn longest_prefix(&self, path: &str) -> Option<(usize, &Rule<T>)> {
        if self.prefixes.is_empty() {
            return None;
        }
        let mut cut = match path.as_bytes().get(..=self.max_prefix_len) {
            Some(head) => head.iter().rposition(|byte| *byte == b'/')?,
            None => path.len(),
        };
        loop {
            let candidate = path.get(..cut)?;
            if let Some(rule) = self.prefixes.get(candidate) {
                return Some((cut, rule));
            }
            cut = candidate.rfind('/')?;
        }
    }
}

/// Normalizes a `Host` header value for comparison: lowercase, without port or trailing dot. Returns `None` if the host
/// is empty, or if its last colon is not followed by a port.
pub(crate) fn normalize_host(host: &str) -> Option<Cow<'_, str>> {
    let host = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        Some(_) => return None,
        None => host,
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.is_empty() {
        return None;
    }
    Some(if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(host.to_ascii_lowercase())
    } else {
        Cow::Borrowed(host)
    })
}
