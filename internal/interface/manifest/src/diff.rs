//! Compares two specs of a deployment and lists the differences.

mod compose_syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jaco_types::secret::{HIDDEN, hide_secrets, is_secret_name};
use jaco_types::{DeploymentSpec, ServiceName, ServiceSpec};
use serde::Serialize;
use serde_json::Value;

/// The differences between two revisions, sorted by kind and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SpecDiff {
    /// Added objects.
    pub adds: Vec<Object>,
    /// Changed fields.
    pub updates: Vec<Update>,
    /// Removed objects.
    pub removes: Vec<Object>,
    /// Services whose running containers are replaced.
    pub restarts: Vec<ServiceName>,
}

/// A named part of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Object {
    /// `service`, `job`, `network`, `volume`, `secret`, `config`, `route` or `deployment`.
    pub kind: &'static str,
    /// The object name. For a route, its domain and path.
    pub name: String,
}

/// A changed field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Update {
    /// The object kind, as in [`Object`].
    pub kind: &'static str,
    /// The object name, as in [`Object`].
    pub name: String,
    /// The dotted path of the field, such as `image` or `environment.LOG_LEVEL`.
    pub field: String,
    /// The old value, or `None` if the field was not set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// The new value, or `None` if the field is no longer set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
}

impl SpecDiff {
    /// Returns whether there are no differences.
    pub fn is_empty(&self) -> bool {
        self.adds.is_empty() && self.updates.is_empty() && self.removes.is_empty()
    }
}

/// Prints one line per change: `+ kind/name`, `~ kind/name field: old -> new` or `- kind/name`. Prints `No changes` if
/// there are none.
impl fmt::Display for SpecDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return writeln!(f, "No changes");
        }
        for Object { kind, name } in &self.adds {
            writeln!(f, "+ {kind}/{name}")?;
        }
        for Update { kind, name, field, old, new } in &self.updates {
            let old = old.as_deref().unwrap_or("(none)");
            let new = new.as_deref().unwrap_or("(none)");
            writeln!(f, "~ {kind}/{name} {field}: {old} -> {new}")?;
        }
        for Object { kind, name } in &self.removes {
            writeln!(f, "- {kind}/{name}")?;
        }
        Ok(())
    }
}

/// One of the two revisions to compare.
#[derive(Debug, Clone, Copy)]
pub struct Side<'a> {
    /// The deployment spec.
    pub spec: &'a DeploymentSpec,
    /// The revision's compose YAML, which marks the interpolated values. Empty if unknown.
    pub compose_yaml: &'a str,
}

/// Compares the active revision, if any, with a new revision.
///
/// Values that may be secret are redacted: environment variables with a secret-like name or an interpolated value,
/// free-form fields with an interpolated value, and secrets that [`jaco_types::secret`] detects inside other strings.
/// An interpolated image or port is shown.
pub fn diff(old: Option<Side<'_>>, new: Side<'_>) -> SpecDiff {
    let mut result = SpecDiff::default();
    let old_objects = old.map(objects).unwrap_or_default();
    let new_objects = objects(new);
    let old = old.map(|side| side.spec);
    let new = new.spec;
    for (key, fields) in &new_objects {
        let object = Object { kind: key.0, name: key.1.clone() };
        match old_objects.get(key) {
            None => result.adds.push(object),
            Some(before) => compare(&object, before, fields, &mut result.updates),
        }
    }
    let removed = old_objects.keys().filter(|key| !new_objects.contains_key(*key));
    result.removes = removed.map(|(kind, name)| Object { kind, name: name.clone() }).collect();
    if let Some(old) = old {
        let replaced = |(name, after): &(&ServiceName, &ServiceSpec)| {
            old.services.get(*name).is_some_and(|before| {
                // A spec parsed from a manifest has a restart count of 0, and an apply keeps the active count, so a
                // lower count is not a change.
                let is_changed = before.container_hash() != after.container_hash() || after.restarts > before.restarts;
                before.replicas > 0 && after.replicas > 0 && is_changed
            })
        };
        result.restarts = new.services.iter().filter(replaced).map(|(name, _)| name.clone()).collect();
    }
    result
}

/// The value of a field.
struct FieldValue {
    /// The unredacted value, used for comparison.
    text: String,
    /// The value to display, or `None` if it is redacted.
    shown: Option<String>,
}

type Fields = BTreeMap<String, FieldValue>;

fn objects(side: Side<'_>) -> BTreeMap<(&'static str, String), Fields> {
    let spec = side.spec;
    let interpolated = interpolated_fields(side.compose_yaml);
    let mut objects = BTreeMap::new();
    let no_secrets = Secrets::default();
    let mut deployment = Fields::new();
    if let Some(email) = &spec.acme_email {
        deployment.insert("acme_email".to_owned(), visible(email.clone()));
    }
    if spec.is_compose_up {
        deployment.insert("reading".to_owned(), visible(crate::ParsingMode::ComposeUp.as_str().to_owned()));
    }
    if let Some(rules) = &spec.preview_rules {
        deployment.insert("previews".to_owned(), visible(serde_json::to_string(rules).unwrap_or_default()));
    }
    objects.insert(("deployment", spec.name.to_string()), deployment);
    for (name, service) in &spec.services {
        let secrets = Secrets {
            variables: service.hidden_environment.iter().map(String::as_str).collect(),
            // A job's command may contain a password.
            fields: interpolated
                .get(service.job.as_ref().and_then(|job| job.copy_of.as_ref()).unwrap_or(name).as_str())
                .into_iter()
                .flatten()
                .copied()
                .chain(service.job.as_ref().map(|_| "command"))
                .collect(),
        };
        let (settings, files) = split_file_digests(spec, service);
        let mut fields = fields(&settings, &secrets);
        fields.extend(files);
        // A serialized spec omits the default placement. Add it, so that a change from or to the default shows both
        // values.
        fields.insert("placement".to_owned(), visible(placement_text(&service.placement)));
        if let Some(limits) = &service.autoscale {
            fields.insert("replicas".to_owned(), visible(format!("{} to {}", limits.min, limits.max)));
        }
        if let Some(digest) = &service.container.digest {
            fields
                .insert("digest".to_owned(), FieldValue { text: digest.clone(), shown: Some(format!("{digest:.19}")) });
        }
        // `restarts` counts `jaco restart` calls and comes from no file. The list of restarted services shows its
        // effect.
        fields.retain(|field, _| {
            !["hidden_environment", "restarts", "templates"].contains(&field.as_str())
                && !field.starts_with("placement.")
        });
        let kind = match (&service.job, &service.sandbox) {
            (Some(_), _) => "job",
            (None, Some(_)) => "template",
            (None, None) => "service",
        };
        objects.insert((kind, name.to_string()), fields);
    }
    for (name, network) in &spec.networks {
        objects.insert(("network", name.to_string()), fields(network, &no_secrets));
    }
    for (name, volume) in &spec.volumes {
        let mut settings = fields(&jaco_types::VolumeSpec { project: None, ..volume.clone() }, &no_secrets);
        settings
            .extend(spec.replication_of(name).into_iter().flat_map(|replication| fields(&replication, &no_secrets)));
        objects.insert(("volume", name.to_string()), settings);
    }
    for (key, secret) in &spec.secrets {
        let (kind, name) = key
            .strip_prefix("configs.")
            .map_or(("secret", key.trim_start_matches("secrets.")), |name| ("config", name));
        objects.insert(
            (kind, name.to_owned()),
            [("value".to_owned(), FieldValue { text: secret.version.to_string(), shown: None })].into(),
        );
    }
    for route in &spec.routes {
        let path = if route.path.is_empty() { "/" } else { &route.path };
        let mut fields = fields(route, &no_secrets);
        fields.insert("tls".to_owned(), visible(route.tls.as_str().to_owned()));
        objects.insert(("route", format!("{}{path}", route.domain)), fields);
    }
    objects
}

/// Separates a service's settings from the digests of its files, so that an edited file appears as one short line.
fn split_file_digests(spec: &DeploymentSpec, service: &ServiceSpec) -> (ServiceSpec, Fields) {
    let mut settings = service.clone();
    let mut files = Fields::new();
    // Omit these fields, because they change only together with the image digest.
    settings.architectures.clear();
    settings.built_from = None;
    let digest = |blob: &jaco_types::BlobId| FieldValue {
        text: blob.to_string(),
        shown: Some(format!("{:.12}", blob.as_str())),
    };
    for mount in &mut settings.container.mounts {
        if let jaco_types::Mount::Project(mount) = mount {
            files.extend(mount.content.take().map(|content| (mount.source.clone(), digest(content.blob()))));
        }
    }
    let choices = std::mem::take(&mut settings.container.seed_choices);
    for (key, seed) in std::mem::take(&mut settings.container.seeds) {
        let value = match choices.get(&key) {
            Some(jaco_types::SeedChoice::Keep) => visible(format!("{:.12}, for new volumes", seed.as_str())),
            choice => FieldValue { text: format!("{seed} {choice:?}"), ..digest(&seed) },
        };
        files.extend(spec.volumes.get(&key).and_then(|volume| Some((volume.project.as_ref()?.path.clone(), value))));
    }
    settings.container.secrets.iter_mut().for_each(|mount| mount.version = 0);
    (settings, files)
}

fn visible(text: String) -> FieldValue {
    FieldValue { shown: Some(text.clone()), text }
}

fn placement_text(placement: &jaco_types::Placement) -> String {
    match placement {
        jaco_types::Placement::Hosts(hosts) => {
            let names: Vec<&str> = hosts.iter().map(jaco_types::Hostname::as_str).collect();
            format!("hosts {}", names.join(","))
        }
        jaco_types::Placement::Spread | jaco_types::Placement::Pack | jaco_types::Placement::Global => {
            placement.as_str().to_owned()
        }
    }
}

/// Flattens a spec into values keyed by dotted path. Paths omit `container.`, because users write those keys directly
/// under the service.
fn fields(spec: &impl Serialize, secrets: &Secrets<'_>) -> Fields {
    let mut fields = Fields::new();
    // Serializing a spec cannot fail. If it did, the spec would be compared as if it had no fields.
    let value = serde_json::to_value(spec).unwrap_or_default();
    collect("", &value, secrets, &mut fields);
    fields
}

fn collect(path: &str, value: &Value, secrets: &Secrets<'_>, fields: &mut Fields) {
    match value {
        Value::Object(map) if !map.is_empty() || path.is_empty() => {
            for (key, child) in map {
                let child_path = match path {
                    "" => key.clone(),
                    "container" => key.clone(),
                    _ => format!("{path}.{key}"),
                };
                collect(&child_path, child, secrets, fields);
            }
        }
        Value::Null => {}
        Value::String(text) => {
            let shown = (!secrets.is_secret(path)).then(|| hide_secrets(text, None));
            fields.insert(path.to_owned(), FieldValue { text: text.clone(), shown });
        }
        Value::Object(_) | Value::Array(_) | Value::Bool(_) | Value::Number(_) => {
            let shown = (!secrets.is_secret(path)).then(|| compose_syntax::value(path, &redact_arguments(value)));
            fields.insert(compose_syntax::field(path).to_owned(), FieldValue { text: value.to_string(), shown });
        }
    }
}

/// Redacts the secrets in an argument list. Returns any other value unchanged.
fn redact_arguments(value: &Value) -> Value {
    let Value::Array(items) = value else { return value.clone() };
    let before = std::iter::once(None).chain(items.iter().map(Value::as_str));
    let shown = items.iter().zip(before).map(|(item, before)| match item {
        Value::String(text) => Value::String(hide_secrets(text, before)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => item.clone(),
    });
    Value::Array(shown.collect())
}

/// The values of a service that must be redacted.
#[derive(Default)]
struct Secrets<'a> {
    /// Names of the environment variables to redact.
    variables: BTreeSet<&'a str>,
    /// Free-form fields that contain interpolated values.
    fields: BTreeSet<&'static str>,
}

impl Secrets<'_> {
    fn is_secret(&self, path: &str) -> bool {
        let (field, name) = path.split_once('.').unwrap_or((path, ""));
        match field {
            "environment" => self.variables.contains(name) || is_secret_name(name),
            "basic_auth" | "hooks" | "driver_opts" | "deploy_labels" => true,
            "request_headers" => name.starts_with("set."),
            "labels" | "annotations" | "logging" => self.fields.contains(field) || is_secret_name(name),
            _ => self.fields.contains(field),
        }
    }
}

/// Free-form service fields, which may contain a password. They have the same names in the compose file and in the
/// spec.
const FREE_FORM_FIELDS: [&str; 10] = [
    "annotations",
    "command",
    "domainname",
    "entrypoint",
    "extra_hosts",
    "healthcheck",
    "hostname",
    "labels",
    "logging",
    "working_dir",
];

/// Returns the free-form fields that contain interpolated values, by service.
fn interpolated_fields(compose_yaml: &str) -> BTreeMap<String, BTreeSet<&'static str>> {
    let mut interpolated: BTreeMap<String, BTreeSet<&'static str>> = BTreeMap::new();
    for (service, key) in crate::source::interpolated_service_keys(compose_yaml) {
        if let Some(field) = FREE_FORM_FIELDS.into_iter().find(|field| *field == key) {
            interpolated.entry(service).or_default().insert(field);
        }
    }
    interpolated
}

fn compare(object: &Object, old: &Fields, new: &Fields, updates: &mut Vec<Update>) {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    for field in names {
        let before = old.get(field);
        let after = new.get(field);
        if before.map(|v| &v.text) == after.map(|v| &v.text) {
            continue;
        }
        let secret = [before, after].into_iter().flatten().any(|value| value.shown.is_none());
        let show = |value: &FieldValue| match &value.shown {
            Some(shown) if !secret => one_line(shown),
            Some(_) | None => HIDDEN.to_owned(),
        };
        updates.push(Update {
            kind: object.kind,
            name: object.name.clone(),
            field: field.clone(),
            old: before.map(show),
            new: after.map(show),
        });
    }
}

/// Escapes a value if necessary, so that it fits on one output line.
fn one_line(text: &str) -> String {
    if text.contains(['\n', '\r', '\t']) { format!("{text:?}") } else { text.to_owned() }
}

#[cfg(test)]
mod tests;
