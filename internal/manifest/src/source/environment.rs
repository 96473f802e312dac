//! Reads files of variables, and folds `env_file` and `label_file` into the services.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::ErrorCode;

use super::documents::{ProjectReader, located};
use super::paths;
use crate::diagnostic::{Diagnostic, Severity};
use crate::envfile::{self, Format, Variable};
use crate::interpolate::Variables;
use crate::merge::{Bare, key_value};
use crate::yaml::{Entry, MergeTag, Node, Position, Scalar, Value, quote};

/// Reads a file of variables for interpolation. A name without a value stays unset.
pub(super) fn read_variables(
    reader: &mut ProjectReader<'_>,
    path: &str,
    at: Option<&Position>,
    outer: &dyn Fn(&str) -> Option<String>,
) -> Option<Variables> {
    let read = read(reader, path, Format::Dotenv, at.map(|at| (at, "environment")), outer)?;
    Some(read.into_iter().filter_map(|variable| Some((variable.name, variable.value?))).collect())
}

fn read(
    reader: &mut ProjectReader<'_>,
    path: &str,
    format: Format,
    at: Option<(&Position, &str)>,
    outer: &dyn Fn(&str) -> Option<String>,
) -> Option<Vec<Variable>> {
    let text = reader.read(path, "file of variables", at)?;
    match envfile::parse(path, &text, format, outer) {
        Ok(file) => {
            for (name, line) in file.unset {
                let message = format!("the variable {} is not set and becomes the empty string", quote(&name));
                let mut warning = Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message);
                warning.at = Some(Position { file: path.into(), line, column: 1 });
                warning.details.insert("variable".to_owned(), name);
                reader.diagnostics.push(warning);
            }
            for (name, line) in file.cut {
                let message = format!("the text after the closing quote of {} is ignored", quote(&name));
                let warning = Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message);
                reader.diagnostics.push(warning.at(&Position { file: path.into(), line, column: 1 }));
            }
            Some(file.variables)
        }
        Err(problems) => {
            problems.into_iter().for_each(|problem| reader.diagnostics.push(problem));
            None
        }
    }
}

/// One entry of `env_file`.
struct Reference {
    path: String,
    required: bool,
    format: Format,
    at: Position,
}

type Cache = BTreeMap<(String, Format), Option<Vec<Variable>>>;

/// Folds `env_file` into `environment` and `label_file` into `labels`: an explicit value wins, then a later file. An environment key
/// without a value gets the value of the project's variable with that name.
pub(super) fn apply(reader: &mut ProjectReader<'_>, document: &mut Node, variables: &Variables) {
    let mut cache = Cache::new();
    let mut unset = BTreeSet::new();
    let Some(Value::Map(services)) = document.get_mut("services").map(|services| &mut services.value) else { return };
    for service in services {
        let (name, service) = (&service.key, &mut service.value);
        fold(reader, service, (name, "label_file", "labels"), variables, &mut cache);
        fold(reader, service, (name, "env_file", "environment"), variables, &mut cache);
        pass_through(reader, service, name, variables, &mut unset);
        let args = service.get_mut("build").and_then(|build| build.get_mut("args"));
        // An argument without a value is usual: it then has the default of the Dockerfile.
        fill_in(args, variables, |_, _| {});
    }
}

fn fold(
    reader: &mut ProjectReader<'_>,
    service: &mut Node,
    (name, from, into): (&str, &str, &str),
    variables: &Variables,
    cache: &mut Cache,
) {
    let Some(entry) = service.remove(from) else { return };
    let field = format!("services.{name}.{from}");
    let mut folded = Node::map(Vec::new(), &entry.at);
    for reference in references(reader, &entry.value, &field) {
        if reader.is_exhausted() {
            return;
        }
        let Some(values) = values(reader, &reference, &field, variables, cache) else { continue };
        if !reader.charge(values.len(), &reference.at) {
            return;
        }
        for Variable { name, value, .. } in values {
            // A name without a value becomes an environment key without a value, or an empty label.
            let value = match value {
                Some(text) => interpolated_value(text, &reference.at),
                None if into == "labels" => Node::string("", &reference.at),
                None => Node::null(&reference.at),
            };
            folded.set(&name, &reference.at, value);
        }
    }
    if folded.entries().is_empty() {
        return;
    }
    let bare = if into == "labels" { Bare::Empty } else { Bare::Null };
    match service.remove(into).filter(|explicit| !explicit.value.is_null()) {
        None => service.set(into, &entry.at, folded),
        Some(explicit) => match key_value(explicit.value, bare) {
            Ok(explicit_map) => {
                let Value::Map(entries) = explicit_map.value else { return };
                for explicit in entries {
                    // A key without a value keeps the value of the file.
                    if !explicit.value.is_null() || folded.get(&explicit.key).is_none() {
                        folded.set(&explicit.key, &explicit.at.clone(), explicit.value);
                    }
                }
                service.set(into, &explicit.at, folded);
            }
            Err(unknown) => service.set(into, &explicit.at, unknown),
        },
    }
}

fn interpolated_value(text: String, at: &Position) -> Node {
    let scalar = Scalar { text, plain: false, interpolated: true };
    Node { value: Value::Scalar(scalar), at: at.clone(), tag: MergeTag::None }
}

fn values(
    reader: &mut ProjectReader<'_>,
    reference: &Reference,
    field: &str,
    variables: &Variables,
    cache: &mut Cache,
) -> Option<Vec<Variable>> {
    let path = reader.real_path("", &reference.path);
    if !reference.required && !reader.files.exists(&path) {
        return None;
    }
    let key = (paths::normal(&path), reference.format);
    if let Some(known) = cache.get(&key) {
        return known.clone();
    }
    let outer = |name: &str| variables.get(name).cloned();
    let values = read(reader, &path, reference.format, Some((&reference.at, field)), &outer);
    cache.insert(key, values.clone());
    values
}

fn references(reader: &mut ProjectReader<'_>, node: &Node, field: &str) -> Vec<Reference> {
    if node.is_null() {
        return Vec::new();
    }
    let single = std::slice::from_ref(node);
    let items = node.as_list().unwrap_or(single);
    items.iter().filter_map(|item| reference(reader, item, field)).collect()
}

fn reference(reader: &mut ProjectReader<'_>, item: &Node, field: &str) -> Option<Reference> {
    let mut reference = Reference { path: String::new(), required: true, format: Format::Dotenv, at: item.at.clone() };
    if let Some(path) = item.as_str() {
        reference.path = path.to_owned();
    } else if let Some(entries) = item.as_map() {
        for entry in entries {
            let field = format!("{field}.{}", entry.key);
            let result = match entry.key.as_str() {
                "path" => entry.value.expect_str().map(|path| reference.path = path.to_owned()),
                "required" => entry.value.expect_bool().map(|required| reference.required = required),
                "format" => match entry.value.as_str() {
                    Some("raw") => {
                        reference.format = Format::Raw;
                        Ok(())
                    }
                    None | Some("") => Ok(()),
                    Some(_) => Err(Box::new(entry.value.mismatch("`raw`, or left out"))),
                },
                key if key.starts_with("x-") => Ok(()),
                key => {
                    let message =
                        format!("the key {} is not known here; `path`, `required` and `format` are", quote(key));
                    Err(Box::new(Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message).at(&entry.at)))
                }
            };
            if let Err(problem) = result {
                reader.diagnostics.push(located(*problem, &field));
            }
        }
    } else {
        reader.diagnostics.push(located(item.mismatch("a path, or a map with `path`"), field));
        return None;
    }
    if reference.path.is_empty() {
        reader.error(&item.at, field, "the path is empty");
        return None;
    }
    Some(reference)
}

/// Sets environment keys without a value (`[FOO]` or `{FOO: }`) from the project's variables.
fn pass_through(
    reader: &mut ProjectReader<'_>,
    service: &mut Node,
    name: &str,
    variables: &Variables,
    unset: &mut BTreeSet<String>,
) {
    fill_in(service.get_mut("environment"), variables, |key, at| not_set(reader, key, name, at, unset));
}

/// Gives the keys without a value those of the variables, and reports the keys that remain without one.
fn fill_in(pairs: Option<&mut Node>, variables: &Variables, mut report: impl FnMut(&str, &Position)) {
    let Some(pairs) = pairs else { return };
    match &mut pairs.value {
        Value::Scalar(_) => {}
        Value::List(items) => {
            for item in items {
                let at = item.at.clone();
                let Value::Scalar(scalar) = &mut item.value else { continue };
                if scalar.is_null() || scalar.text.contains('=') {
                    continue;
                }
                match variables.get(&scalar.text) {
                    Some(value) => {
                        scalar.text = format!("{}={value}", scalar.text);
                        scalar.plain = false;
                        scalar.interpolated = true;
                    }
                    None => report(&scalar.text, &at),
                }
            }
        }
        Value::Map(entries) => {
            for Entry { key, at, value } in entries {
                if !value.is_null() || value.tag == MergeTag::Reset {
                    continue;
                }
                match variables.get(key) {
                    Some(text) => *value = interpolated_value(text.clone(), at),
                    None => report(key, at),
                }
            }
        }
    }
}

fn not_set(reader: &mut ProjectReader<'_>, key: &str, service: &str, at: &Position, unset: &mut BTreeSet<String>) {
    if unset.insert(key.to_owned()) {
        let message =
            format!("{} has no value here, and the project's variables have none, so it is not set", quote(key));
        let mut note = Diagnostic::new(Severity::Note, ErrorCode::ValidationFailed, message).at(at);
        note.details.insert("variable".to_owned(), key.to_owned());
        reader.diagnostics.push(located(note, &format!("services.{service}.environment.{key}")));
    }
}
