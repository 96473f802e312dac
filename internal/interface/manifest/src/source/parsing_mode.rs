//! Defines the modes in which a project is read (`reading` in `jaco.yaml`), and the marker that records the mode in the
//! compose YAML sent to the daemon.
//!
//! A deployment must not change unexpectedly, so `jaco apply` keeps the mode of its active revision. YAML without a
//! marker is in the `earlier` mode.

use crate::yaml::{Budget, Node, emit, load};

/// The top-level key that marks a document parsed in `compose` mode. Only its presence matters, because its value may
/// be redacted for some callers.
pub(super) const MARKER: &str = "x-jaco-reading";
const COMPOSE_UP_COMMENT: &str = "# x-jaco-reading: compose-up";
/// Marks a deliberate change from `compose-up` to another mode. Older clients send another mode without knowing it.
const LEAVE_COMMENT: &str = "# x-jaco-leave: compose-up";

/// A parsing mode for a project. `docs/reference/environment.md` lists the differences.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ParsingMode {
    /// Like `Compose`, and the deployment also behaves as under `docker compose up`.
    ComposeUp,
    /// Parse the project as Docker Compose does.
    #[default]
    Compose,
    /// Parse the project as earlier versions of JACO did.
    Earlier,
}

impl ParsingMode {
    /// All parsing modes.
    pub const ALL: [ParsingMode; 3] = [ParsingMode::ComposeUp, ParsingMode::Compose, ParsingMode::Earlier];

    /// Returns the name of the mode in `jaco.yaml`.
    pub fn as_str(self) -> &'static str {
        match self {
            ParsingMode::ComposeUp => "compose-up",
            ParsingMode::Compose => "compose",
            ParsingMode::Earlier => "earlier",
        }
    }

    /// Returns the mode with the given name.
    pub fn parse(name: &str) -> Option<ParsingMode> {
        ParsingMode::ALL.into_iter().find(|mode| mode.as_str() == name)
    }

    /// Returns the mode recorded in a submitted compose document.
    pub fn of_text(compose_yaml: &str) -> ParsingMode {
        if compose_yaml.lines().any(|line| line == COMPOSE_UP_COMMENT) {
            ParsingMode::ComposeUp
        } else if compose_yaml.lines().any(|line| line.trim_start_matches("# ").starts_with(MARKER)) {
            ParsingMode::Compose
        } else {
            ParsingMode::Earlier
        }
    }
}

/// Returns the comment lines in which `jaco` records state for the next apply. They contain no secrets.
pub fn client_comments(compose_yaml: &str) -> impl Iterator<Item = &str> {
    let is_marker = |line: &str| line == COMPOSE_UP_COMMENT || line == format!("# {MARKER}: compose");
    compose_yaml.lines().filter(move |line| is_marker(line) || line.starts_with(EMPTY_COMMENT_PREFIX))
}

/// The prefix of the comment that records a missing directory, which is mounted empty.
const EMPTY_COMMENT_PREFIX: &str = "# x-jaco-empty: ";

/// Returns the comment that records that the directory at `path` is missing and mounted empty.
pub fn empty_comment(path: &str) -> String {
    format!("{EMPTY_COMMENT_PREFIX}{}", path.escape_default())
}

/// Adds the [`ParsingMode::Compose`] marker to a compose document. The marker is normally a comment, which leaves the
/// document otherwise unchanged. If `modes_differ` (the two modes parse this project differently), the marker is a
/// top-level key instead, because daemons that predate the `compose` mode strip comments from the documents that they
/// return.
pub fn with_mode_marker(compose_yaml: &str, modes_differ: bool) -> String {
    if !modes_differ && compose_yaml.ends_with('\n') {
        return format!("{compose_yaml}# {MARKER}: compose\n");
    }
    let Ok(mut tree) = load("compose.yaml", compose_yaml.as_bytes(), Budget::default()) else {
        return compose_yaml.to_owned();
    };
    let at = tree.at.clone();
    tree.set(MARKER, &at, Node::string(ParsingMode::Compose.as_str(), &at));
    emit(&tree)
}

impl ParsingMode {
    /// Returns the document with the marker of [`ParsingMode::ComposeUp`] if this is that mode, and otherwise without it.
    /// A file may contain the marker because it was exported from a cluster.
    pub fn mark(self, compose_yaml: &str) -> String {
        let is_marker = |line: &&str| [COMPOSE_UP_COMMENT, LEAVE_COMMENT].contains(&line.trim_end());
        let text = String::from_iter(compose_yaml.split_inclusive('\n').filter(|line| !is_marker(line)));
        if self == ParsingMode::ComposeUp { with_comment(&text, COMPOSE_UP_COMMENT) } else { text }
    }
}

/// Marks the document as a deliberate change from [`ParsingMode::ComposeUp`] to its own mode.
pub fn with_leave_marker(compose_yaml: &str) -> String {
    with_comment(compose_yaml, LEAVE_COMMENT)
}

pub(crate) fn has_leave_marker(compose_yaml: &str) -> bool {
    compose_yaml.lines().any(|line| line == LEAVE_COMMENT)
}

fn with_comment(text: &str, comment: &str) -> String {
    if text.ends_with('\n') {
        format!("{text}{comment}\n")
    } else {
        // A comment after the last line would add a newline to a block scalar there.
        format!("{comment}\n{}", text.trim_start_matches('\u{feff}'))
    }
}
