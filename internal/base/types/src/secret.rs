//! Finds and redacts secrets in commands, environment variables, URLs and messages. Does no I/O.
//!
//! It redacts URL passwords, and the value of any option, variable or header whose name suggests a secret. Values of
//! short options are shown, because `-p 8080` and `-p hunter2` look alike.

use base64::prelude::{BASE64_STANDARD, Engine};

/// The text that is shown in place of a secret.
pub const HIDDEN: &str = "(hidden)";

/// A string that `Debug` redacts.
#[derive(Clone, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct SecretText(String);

impl SecretText {
    /// Wraps arbitrary bytes as base64.
    pub fn encode(bytes: &[u8]) -> Self {
        SecretText(BASE64_STANDARD.encode(bytes))
    }

    /// Returns the bytes that were passed to [`SecretText::encode`].
    pub fn decode(&self) -> Option<Vec<u8>> {
        BASE64_STANDARD.decode(&self.0).ok()
    }

    /// Returns the plaintext.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        SecretText(text)
    }
}

impl std::fmt::Debug for SecretText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// Whether the name of a variable, option or label suggests a secret.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase().replace(['.', '-'], "_");
    let keywords = ["PASSWORD", "PASSWD", "PASSPHRASE", "SECRET", "TOKEN", "CREDENTIAL", "PRIVATE", "APIKEY"];
    keywords.iter().any(|keyword| name.contains(keyword))
        || name.split('_').any(|word| {
            // Match suffixes, to catch `requirepass` and `masterauth`.
            let ends_with_keyword = ["PASS", "AUTH"].iter().any(|keyword| word.ends_with(keyword));
            ends_with_keyword || matches!(word, "KEY" | "KEYS" | "PWD" | "DSN" | "SALT" | "AUTHORIZATION")
        })
}

/// Replaces each secret in `text` with [`HIDDEN`]. If the text is one of several arguments, `previous_arg` is the
/// preceding one.
pub fn hide_secrets(text: &str, previous_arg: Option<&str>) -> String {
    let is_option = |word: &str| word.starts_with('-') && word.chars().all(is_name_char) && is_secret_name(word);
    if previous_arg.is_some_and(is_option) && !text.starts_with('-') {
        return HIDDEN.to_owned();
    }
    // The text is a single argument or variable, so everything after `=` is its value, spaces included.
    if let Some((name, _)) = text.split_once('=')
        && name.chars().all(is_name_char)
        && is_secret_name(name)
    {
        return format!("{name}={HIDDEN}");
    }
    hide_named_values(&hide_passwords(text))
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')
}

/// Redacts URL passwords: the text between `://user:` and `@`.
fn hide_passwords(text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(begin) = rest.find("://") {
        let (scheme, after) = rest.split_at(begin + 3);
        redacted.push_str(scheme);
        let end = after.find(|c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '`')).unwrap_or(after.len());
        rest = after;
        if let Some((from, to)) = password_span(scheme, &after[..end]) {
            redacted.push_str(&after[..from]);
            redacted.push_str(HIDDEN);
            rest = &after[to..];
        }
    }
    redacted.push_str(rest);
    redacted
}

/// Returns the start and end of the password in `url`, which is a URL without its scheme. `scheme` is the text up to
/// and including `://`.
fn password_span(scheme: &str, url: &str) -> Option<(usize, usize)> {
    let path = url.find(['/', '?', '#']).unwrap_or(url.len());
    // A password must not contain a slash, but some do.
    let at = url[..path].rfind('@').or_else(|| url.rfind('@'))?;
    match url[..at].find(':') {
        // `host:80/path@2`: a port.
        Some(colon) if colon < path && at > path && url[colon + 1..path].bytes().all(|b| b.is_ascii_digit()) => None,
        Some(colon) if colon < path => Some((colon + 1, at)),
        // `https://<token>@host`.
        None if at < path && (scheme.ends_with("http://") || scheme.ends_with("https://")) => Some((0, at)),
        Some(_) | None => None,
    }
}

/// Redacts the value after each name that suggests a secret: `--password …`, `PASSWORD=…`, `X-Api-Key: …`,
/// `"password": …`.
fn hide_named_values(text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(begin) = rest.find(is_name_char) {
        let (between, from) = rest.split_at(begin);
        let (name, after) = from.split_at(from.find(|c| !is_name_char(c)).unwrap_or(from.len()));
        redacted.push_str(between);
        // A colon marks a field only if the name starts the text or follows a quote. Elsewhere the colon is ordinary
        // punctuation, as in an error message.
        let begins_field = !name.starts_with('-') && (redacted.is_empty() || redacted.ends_with(['"', '\'']));
        redacted.push_str(name);
        rest = after;
        let found = if is_secret_name(name) { value_span(after, name.starts_with('-'), begins_field) } else { None };
        if let Some((offset, length)) = found {
            redacted.push_str(&after[..offset]);
            redacted.push_str(HIDDEN);
            rest = &after[offset + length..];
        }
    }
    redacted.push_str(rest);
    redacted
}

/// Returns the start and length of the value in the text `after` a name, or `None` if no value follows.
fn value_span(after: &str, is_option: bool, begins_field: bool) -> Option<(usize, usize)> {
    let unquoted = after.strip_prefix(['"', '\'']).unwrap_or(after);
    let is_space = |text: &str| text.starts_with(char::is_whitespace);
    let (rest, is_field) = if let Some(rest) = unquoted.strip_prefix('=') {
        (rest, false)
    } else if let Some(rest) =
        unquoted.strip_prefix(':').filter(|rest| begins_field && (is_space(rest) || unquoted != after))
    {
        // `image:tag` and `host:port` are not fields.
        (rest.trim_start(), true)
    } else if is_option && is_space(after) && !after.trim_start().starts_with('-') {
        (after.trim_start(), false)
    } else {
        return None;
    };
    let length = match rest.chars().next()? {
        quote @ ('"' | '\'') => rest[1..].find(quote).map_or(rest.len(), |end| end + 2),
        // A field's value may have several words: `Bearer …`.
        _ => {
            rest.find(|c: char| matches!(c, '"' | '\'' | '\n') || !is_field && c.is_whitespace()).unwrap_or(rest.len())
        }
    };
    (length > 0).then_some((after.len() - rest.len(), length))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The preceding argument, the input, and the expected output.
    const CASES: &[(&str, &str, &str)] = &[
        // URLs.
        ("", "postgres://app:hunter2@db/app", "postgres://app:(hidden)@db/app"),
        ("", "redis://:hunter2@cache:6379/0", "redis://:(hidden)@cache:6379/0"),
        ("", "postgres://app:hun@ter2@db/app", "postgres://app:(hidden)@db/app"),
        ("", "postgres://app:hun/ter2@db/app", "postgres://app:(hidden)@db/app"),
        ("", "a://u:one@h,b://v:two@i", "a://u:(hidden)@h,b://v:(hidden)@i"),
        ("", "git clone https://ghp_hunter2@git.test/a.git x", "git clone https://(hidden)@git.test/a.git x"),
        ("", "ssh://git@git.test/a.git", "ssh://git@git.test/a.git"),
        ("", "http://web:8080/path@2", "http://web:8080/path@2"),
        ("", "http://web/a:b@c and mail@host", "http://web/a:b@c and mail@host"),
        // Arguments in a list.
        ("--requirepass", "hunter2", "(hidden)"),
        ("--requirepass", "--port", "--port"),
        ("--port", "6379", "6379"),
        ("", "--password=hun ter2", "--password=(hidden)"),
        ("", "API_TOKEN=hunter2", "API_TOKEN=(hidden)"),
        ("", "--with=open", "--with=open"),
        // This could be a port or a password.
        ("-p", "hunter2", "hunter2"),
        // Shell command lines.
        ("", "redis-server --requirepass hunter2 --port 1", "redis-server --requirepass (hidden) --port 1"),
        ("", "run --db-password='hun ter2' on", "run --db-password=(hidden) on"),
        ("", "env PGPASSWORD=hunter2 psql", "env PGPASSWORD=(hidden) psql"),
        ("", "sh -c \"x --masterauth hunter2\" y", "sh -c \"x --masterauth (hidden)\" y"),
        ("", "curl -H 'X-Api-Key: hunter2' web", "curl -H 'X-Api-Key: (hidden)' web"),
        ("-H", "X-Api-Key: hunter2", "X-Api-Key: (hidden)"),
        ("", "curl -H \"Authorization: Basic aHVudGVyMg==\" web", "curl -H \"Authorization: (hidden)\" web"),
        ("", "{\"password\":\"hunter2\",\"port\":1}", "{\"password\":(hidden),\"port\":1}"),
        ("", "--no-auth --port 80", "--no-auth --port 80"),
        // Nothing to hide.
        ("", "failed to fetch oauth token: unexpected status", "failed to fetch oauth token: unexpected status"),
        ("", "exec: \"--pass\": executable file not found", "exec: \"--pass\": executable file not found"),
        ("", "my/auth:1.2", "my/auth:1.2"),
        ("", "secrets:/run/x", "secrets:/run/x"),
        ("", "", ""),
        ("", "token", "token"),
        ("", "--token", "--token"),
        ("", "größer://ü:", "größer://ü:"),
    ];

    #[test]
    fn secrets_are_hidden_and_other_texts_are_shown() {
        for (previous_arg, text, expected) in CASES {
            let previous_arg = (!previous_arg.is_empty()).then_some(*previous_arg);
            assert_eq!(hide_secrets(text, previous_arg), *expected, "{previous_arg:?} {text}");
        }
    }

    #[test]
    fn secret_names_are_recognized() {
        for name in ["DB_PASSWORD", "api-key", "REDIS_PASS", "requirepass", "smtp.auth", "SENTRY_DSN", "AccessToken"] {
            assert!(is_secret_name(name), "{name}");
        }
        for name in ["LEVEL", "KEYBOARD", "PASSENGERS", "AUTHOR", "PORT", "MONKEY", ""] {
            assert!(!is_secret_name(name), "{name}");
        }
    }
}
