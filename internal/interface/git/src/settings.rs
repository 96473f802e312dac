//! Validates the URL and the settings of a source. Does no I/O.

use jaco_proto::v1;
use jaco_types::{ErrorCode, GitSource, UserError};
use url::Url;

const MAX_TEXT_BYTES: usize = 255;
const MAX_VALUES: usize = 16;
const MAX_KNOWN_HOSTS_BYTES: usize = 8 << 10;

pub(crate) fn invalid(field: &str, text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, text).with("field", field)
}

fn is_word(text: &str) -> bool {
    let has_separator = text.chars().any(|c| c.is_whitespace() || c.is_control());
    (1..=MAX_TEXT_BYTES).contains(&text.len()) && !text.starts_with('-') && !has_separator
}

/// Checks that a URL names a repository on a server, and returns whether it uses SSH. Local paths and remote helpers
/// would give access to the node. The errors do not quote the URL, which may contain a password.
pub(crate) fn check_url(text: &str) -> Result<bool, UserError> {
    let unsupported = || {
        invalid("url", "the repository URL must look like https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH")
    };
    if !is_word(text) {
        return Err(unsupported());
    }
    if !text.contains("://") {
        let is_host = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"@._-".contains(&byte));
        let (host, path) = text.split_once(':').ok_or_else(unsupported)?;
        let is_scp_like = is_word(host) && is_host(host) && is_word(path) && !path.contains([':', '@']);
        return if is_scp_like { Ok(true) } else { Err(unsupported()) };
    }
    let url = Url::parse(text).map_err(|_| unsupported())?;
    let is_ssh = url.scheme() == "ssh";
    let is_supported = ["https://", "http://", "ssh://", "git://"].iter().any(|scheme| text.starts_with(scheme));
    if !is_supported || !url.host_str().is_some_and(is_word) {
        return Err(unsupported());
    }
    if url.password().is_some() || url.query().is_some() || (!is_ssh && !url.username().is_empty()) {
        let text = "the repository URL must not contain credentials; for a private repository, use its SSH URL, and \
                    JACO generates a deploy key";
        return Err(invalid("url", text));
    }
    Ok(is_ssh)
}

/// Returns the name of the project directory in a new clone, from which `jaco apply` derives the deployment name.
pub(crate) fn default_name(url: &str, directory: &str) -> String {
    let path = if directory.is_empty() { url.trim_end_matches('/').trim_end_matches(".git") } else { directory };
    let name = path.rsplit(['/', ':']).next().unwrap_or_default().to_ascii_lowercase();
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c), "");
    name.trim_start_matches(['-', '_']).to_owned()
}

/// Returns whether a branch name can be part of a refspec, where it must not have a special meaning.
pub(crate) fn is_branch(name: &str) -> bool {
    is_word(name) && !name.contains([':', '*', '^', '~', '?', '[', '\\']) && !name.contains("..")
}

/// Returns whether a branch matches a pattern in which `*` stands for any text.
pub(crate) fn matches(pattern: &str, branch: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else { return pattern == branch };
    let (middle, suffix) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let rest = branch.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

/// Normalizes a path that stays within the checkout. The result is empty for `.`.
pub(crate) fn relative_path(field: &str, path: &str) -> Result<String, UserError> {
    let parts = Vec::from_iter(path.split('/').filter(|part| !["", "."].contains(part)));
    let leaves_files = parts.iter().any(|part| *part == ".." || part.eq_ignore_ascii_case(".git"));
    if path.starts_with('/') || leaves_files || path.len() > MAX_TEXT_BYTES || path.chars().any(char::is_control) {
        let text = format!("invalid path {path:.80?}: it must be relative, and must not contain `..` or `.git`");
        return Err(invalid(field, text));
    }
    Ok(parts.join("/"))
}

fn values(
    field: &str,
    given: &v1::git_settings::Values,
    check: impl Fn(&str) -> Result<String, UserError>,
) -> Result<Vec<String>, UserError> {
    if given.values.len() > MAX_VALUES {
        return Err(invalid(field, format!("a Git source can have at most {MAX_VALUES} {field}")));
    }
    given.values.iter().filter(|value| !value.is_empty()).map(|value| check(value)).collect()
}

/// Changes the settings that are present, except for the secret files.
pub(crate) fn change(source: &mut GitSource, settings: &v1::GitSettings) -> Result<(), UserError> {
    let checked = |field: &'static str, is_valid: fn(&str) -> bool| {
        move |text: &str| match is_valid(text) {
            true => Ok(text.to_owned()),
            false => Err(invalid(field, format!("invalid {field} {text:.80?}"))),
        }
    };
    if let Some(branch) = &settings.branch {
        source.branch = checked("branch", is_branch)(branch.trim_start_matches("refs/heads/"))?;
    }
    if let Some(directory) = &settings.directory {
        source.directory = relative_path("directory", directory)?;
    }
    if let Some(files) = &settings.files {
        source.files = values("files", files, |path| relative_path("files", path))?;
    }
    if let Some(profiles) = &settings.profiles {
        source.profiles = values("profiles", profiles, checked("profile", is_word))?;
    }
    if let Some(patterns) = &settings.previews {
        let is_pattern = |text: &str| is_branch(&text.replace('*', "x"));
        source.previews = values("previews", patterns, checked("branch pattern", is_pattern))?;
    }
    if let Some(known_hosts) = &settings.known_hosts {
        if known_hosts.trim().is_empty() || known_hosts.len() > MAX_KNOWN_HOSTS_BYTES {
            let text = "the known hosts file must have only the Git server's keys; create it with `ssh-keyscan HOST`";
            return Err(invalid("known_hosts", text));
        }
        source.known_hosts = known_hosts.clone();
    }
    source.allows_privileged = settings.allows_privileged.unwrap_or(source.allows_privileged);
    source.is_paused = settings.is_paused.unwrap_or(source.is_paused);
    Ok(())
}
