//! Redacts the secrets in a stored manifest that the caller may not see.
//!
//! | Caller | Sees |
//! |---|---|
//! | Control socket | Everything |
//! | Deployer, admin | Everything except values from interpolation or env files, and values whose name suggests a secret |
//! | Viewer | No environment variable values, and no passwords that [`jaco_types::secret`] detects in other text |

use std::collections::HashSet;

use jaco_manifest::yaml::{Budget, emit, load};
use jaco_manifest::{Node, Value};
use jaco_proto::v1;
use jaco_types::Role;
use jaco_types::secret::{HIDDEN, hide_secrets, is_secret_name};

use crate::caller::Identity;

/// The key under which the client lists the values that came from interpolation or env files, as JSON pointers.
const INTERPOLATED_KEY: &str = "x-jaco-interpolated";

/// Who reads a manifest, which determines what is redacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A caller on the control socket.
    Socket,
    /// A deployer or admin that connects over the network.
    Operator,
    /// A viewer.
    Viewer,
}

impl Reader {
    pub(crate) fn of(caller: &Identity) -> Reader {
        match caller.role {
            _ if caller.local => Reader::Socket,
            Role::Deployer | Role::Admin => Reader::Operator,
            Role::Sandbox | Role::Viewer => Reader::Viewer,
        }
    }
}

/// Returns the compose file, redacted for this reader. A file that cannot be parsed is hidden completely.
pub(crate) fn compose(text: &str, reader: Reader) -> String {
    if reader == Reader::Socket {
        return text.to_owned();
    }
    let mut redacted = rewritten(text, |document| {
        let interpolated = document.get(INTERPOLATED_KEY).and_then(Node::as_list).unwrap_or_default();
        let interpolated = interpolated.iter().filter_map(Node::as_str).map(str::to_owned).collect();
        Redaction { interpolated, reader, pointer: String::new() }.hide(document, None, false);
    });
    redacted.extend(jaco_manifest::client_comments(text).flat_map(|line| [line, "\n"]));
    redacted
}

/// Returns `jaco.yaml`, redacted for this reader. Only the control socket sees the values that [`hide_route_secrets`]
/// hides. Comments may contain secrets, so they are removed for viewers.
pub(crate) fn jaco(text: &str, reader: Reader, has_secrets: bool) -> String {
    match reader {
        Reader::Socket => text.to_owned(),
        Reader::Operator if !has_secrets => text.to_owned(),
        Reader::Operator | Reader::Viewer => rewritten(text, |document| hide_route_secrets(document, "", false)),
    }
}

/// Returns a revision's diff, redacted for this reader. A diff never contains values that are hidden from deployers.
/// Viewers see only the values that a status also shows.
pub(crate) fn changes(mut changes: v1::Diff, reader: Reader) -> v1::Diff {
    if reader == Reader::Viewer {
        let is_in_status =
            |update: &v1::DiffUpdate| ["image", "digest", "replicas", "stopped"].contains(&update.field.as_str());
        for update in changes.updates.iter_mut().filter(|update| !is_in_status(update)) {
            update.old.iter_mut().chain(&mut update.new).for_each(|value| HIDDEN.clone_into(value));
        }
    }
    changes
}

/// Hides the values of `basic_auth`, `request.set`, `pre_backup` and `command`. Also hides the values of `x-` keys,
/// which may hold YAML anchors that those keys refer to.
fn hide_route_secrets(node: &mut Node, parent: &str, is_secret: bool) {
    match &mut node.value {
        Value::Scalar(scalar) if is_secret => HIDDEN.clone_into(&mut scalar.text),
        Value::Scalar(_) => {}
        Value::List(items) => items.iter_mut().for_each(|item| hide_route_secrets(item, parent, is_secret)),
        Value::Map(entries) => {
            for entry in entries {
                let key = entry.key.as_str();
                let contains_secrets =
                    matches!((parent, key), (_, "basic_auth" | "pre_backup" | "command") | ("request", "set"))
                        || (key.starts_with("x-") && parent != "set");
                hide_route_secrets(&mut entry.value, key, is_secret || contains_secrets);
            }
        }
    }
}

fn rewritten(text: &str, change: impl FnOnce(&mut Node)) -> String {
    let Ok(mut document) = load("manifest", text.as_bytes(), Budget::default()) else {
        return format!("# {HIDDEN}\n");
    };
    change(&mut document);
    emit(&document)
}

/// Walks a compose file and hides values.
struct Redaction {
    interpolated: HashSet<String>,
    reader: Reader,
    /// The current position, as a JSON pointer.
    pointer: String,
}

impl Redaction {
    /// Hides what the reader may not see in a value and its children. `previous_item` precedes the value in its list,
    /// and may be an option such as `--password`. `is_environment` is whether the value belongs to an environment
    /// variable.
    fn hide(&mut self, node: &mut Node, previous_item: Option<&str>, is_environment: bool) {
        let is_interpolated = self.interpolated.contains(&self.pointer);
        match &mut node.value {
            Value::Scalar(scalar) if is_interpolated => HIDDEN.clone_into(&mut scalar.text),
            Value::Scalar(scalar) => scalar.text = self.redacted(&scalar.text, previous_item, is_environment),
            Value::List(items) => {
                let mut previous_item = None;
                for (index, item) in items.iter_mut().enumerate() {
                    let text = item.as_str().map(str::to_owned);
                    self.descend(&index.to_string(), |walk| walk.hide(item, previous_item.as_deref(), is_environment));
                    previous_item = text;
                }
            }
            Value::Map(entries) => {
                for entry in entries.iter_mut().filter(|entry| entry.key != INTERPOLATED_KEY) {
                    let is_environment = is_environment || is_environment_key(&entry.key);
                    // These keys hold a config's content, and mount options that may include a password.
                    let is_free_text = matches!(entry.key.as_str(), "content" | "o") && self.reader == Reader::Viewer;
                    let is_hidden =
                        is_secret_name(&entry.key) || is_free_text || is_environment && self.reader == Reader::Viewer;
                    match &mut entry.value.value {
                        Value::Scalar(scalar) if is_hidden => HIDDEN.clone_into(&mut scalar.text),
                        Value::Scalar(_) | Value::List(_) | Value::Map(_) => {
                            let segment = entry.key.replace('~', "~0").replace('/', "~1");
                            self.descend(&segment, |walk| walk.hide(&mut entry.value, None, is_environment));
                        }
                    }
                }
            }
        }
    }

    fn redacted(&self, text: &str, previous_item: Option<&str>, is_environment: bool) -> String {
        // The list form of a map: `NAME=value`.
        match (self.reader, text.split_once('=')) {
            (Reader::Viewer, Some((name, _))) if is_environment => format!("{name}={HIDDEN}"),
            (Reader::Viewer, _) => hide_secrets(text, previous_item),
            (Reader::Operator, Some((name, _))) if is_secret_name(name) => format!("{name}={HIDDEN}"),
            (Reader::Operator | Reader::Socket, _) => text.to_owned(),
        }
    }

    fn descend(&mut self, segment: &str, visit: impl FnOnce(&mut Self)) {
        let length = self.pointer.len();
        self.pointer.push('/');
        self.pointer.push_str(segment);
        visit(self);
        self.pointer.truncate(length);
    }
}

/// Returns whether the values under this key are environment variables or file contents. An `x-` key may be merged into
/// either.
fn is_environment_key(key: &str) -> bool {
    matches!(key, "environment" | "args" | "content") || key.starts_with("x-")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "
x-common: &common {DB_HOST: planted-fragment}
services:
  web:
    image: web:1
    build: {args: [VERSION=planted-argument]}
    environment:
      <<: *common
      LEVEL: info
      DB_PASSWORD: planted-name
      URL: postgres://app:planted-url@db/app
      FROM_FILE: planted-file
    command: [run, \"--with=open\", \"API_TOKEN=planted-token\", planted-marked, --requirepass, planted-option]
    healthcheck: {test: \"redis-cli --pass planted-health ping http://a:planted-link@b\"}
    labels: [\"note=x\"]
  list:
    image: web:2
    environment: [PLAIN=planted-plain, NAME]
x-jaco-interpolated:
  - /services/web/environment/FROM_FILE
  - /services/web/command/3
";

    /// Each planted string, and whether deployers and admins see it. Viewers see none, and the control socket sees all.
    const PLANTED: &[(&str, bool)] = &[
        ("planted-fragment", true),
        ("planted-argument", true),
        ("planted-name", false),
        ("planted-url", true),
        ("planted-file", false),
        ("planted-token", false),
        ("planted-marked", false),
        ("planted-option", true),
        ("planted-health", true),
        ("planted-link", true),
        ("planted-plain", true),
    ];

    #[test]
    fn every_reader_sees_what_it_may() {
        let by = |role, local| {
            Reader::of(&Identity {
                token_hash: None,
                name: "ann".into(),
                role,
                allows_privileged: false,
                deployments: Default::default(),
                local,
            })
        };
        assert_eq!((by(Role::Admin, true), by(Role::Viewer, false)), (Reader::Socket, Reader::Viewer));
        assert_eq!((by(Role::Admin, false), by(Role::Deployer, false)), (Reader::Operator, Reader::Operator));
        let [socket, operator, viewer] =
            [Reader::Socket, Reader::Operator, Reader::Viewer].map(|reader| compose(TEXT, reader));
        assert_eq!(socket, TEXT);
        for (planted, is_for_operators) in PLANTED {
            assert_eq!(operator.contains(planted), *is_for_operators, "{planted} in {operator}");
            assert!(!viewer.contains(planted), "{planted} in {viewer}");
        }
        for kept in ["LEVEL: info", "note=x"] {
            assert!(operator.contains(kept), "{kept} not in {operator}");
        }
        // Names and values without a secret are kept.
        for kept in [
            "LEVEL: \"(hidden)\"",
            "DB_HOST",
            "PLAIN=(hidden)",
            "- NAME",
            "web:1",
            "--with=open",
            "note=x",
            "run",
            "/command/3",
        ] {
            assert!(viewer.contains(kept), "{kept} not in {viewer}");
        }
    }

    #[test]
    fn a_viewer_gets_no_comments_and_no_part_of_a_broken_text() {
        let text = "deployment: shop # planted\nenvironment: prod.env\n";
        assert_eq!(jaco(text, Reader::Operator, false), text);
        assert_eq!(jaco(text, Reader::Viewer, false), "deployment: shop\nenvironment: prod.env\n");
        for reader in [Reader::Operator, Reader::Viewer] {
            assert!(!compose("services: [planted", reader).contains("planted"));
        }
    }

    #[test]
    fn only_the_socket_sees_the_secrets_of_routes() {
        let text = "x-users: &u [hunter2]
routes: [{domain: a.org, basic_auth: *u, headers: {request: {set: {k: hunter2}}}}]";
        let redacted = [Reader::Socket, Reader::Operator, Reader::Viewer].map(|reader| jaco(text, reader, true));
        assert_eq!(
            redacted.map(|text| (text.contains("a.org"), text.contains("hunter2"))),
            [(true, true), (true, false), (true, false)]
        );
    }
}
