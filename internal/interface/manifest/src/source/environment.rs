//! Reads env files, and inlines `env_file` and `label_file` into the services.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use jaco_types::ErrorCode;

use super::documents::{ProjectReader, with_field};
use super::parsing_mode::ParsingMode;
use super::paths;
use crate::diagnostic::{Diagnostic, Severity};
use crate::envfile::{self, Format, Variable};
use crate::interpolate::Variables;
use crate::merge::{BareValue, key_value};
use crate::yaml::{Entry, MergeTag, Node, Position, Scalar, Value, quote};

/// Reads an env file for interpolation. A name without a value stays unset.
pub(super) fn read_variables(
    reader: &mut ProjectReader<'_>,
    path: &str,
    at: Option<&Position>,
    override_lookup: &dyn Fn(&str) -> Option<String>,
) -> Option<Variables> {
    let text = reader.read(path, "env file", at.map(|at| (at, "environment")))?;
    let read = parse(reader, (path, &text, Format::Dotenv), override_lookup, &|_| None)?;
    Some(read.into_iter().filter_map(|variable| Some((variable.name, variable.value?))).collect())
}

/// Parses an env file, given its path, content and format. See [`envfile::parse_with_fallback`] for `override_lookup` and
/// `fallback_lookup`.
fn parse(
    reader: &mut ProjectReader<'_>,
    (path, text, format): (&str, &[u8], Format),
    override_lookup: &dyn Fn(&str) -> Option<String>,
    fallback_lookup: &dyn Fn(&str) -> Option<String>,
) -> Option<Vec<Variable>> {
    let mut text = text.to_vec();
    if reader.parsing_mode != ParsingMode::Earlier && !text.contains(&b'\n') {
        text.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    let used = RefCell::new(&mut reader.interpolator.used);
    let implicit = &reader.interpolator.implicit;
    let override_lookup = |name: &str| {
        used.borrow_mut().insert(name.to_owned());
        override_lookup(name)
    };
    let fallback_lookup = |name: &str| fallback_lookup(name).or_else(|| implicit.get(name).cloned());
    let file = match envfile::parse_with_fallback(path, &text, format, &override_lookup, &fallback_lookup) {
        Ok(file) => file,
        Err(problems) => {
            problems.into_iter().for_each(|problem| reader.push_once(problem));
            return None;
        }
    };
    let warning = |message: String, line| {
        Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message).at(&Position {
            file: path.into(),
            line,
            column: 1,
        })
    };
    for (name, line) in file.unset {
        let mut unset = warning(format!("variable {} is not set and defaults to an empty string", quote(&name)), line);
        unset.details.insert("variable".to_owned(), name);
        reader.push_once(unset);
    }
    for (name, line) in file.trailing_text {
        reader.push_once(warning(format!("ignoring the text after the closing quote of {}", quote(&name)), line));
    }
    Some(file.variables)
}

/// An entry of `env_file`.
struct Reference {
    path: String,
    required: bool,
    format: Format,
    at: Position,
}

/// File contents by path, or `None` for a file that cannot be read.
type Cache = BTreeMap<String, Option<Vec<u8>>>;

/// The hint appended to the error if env files make a project too large.
pub(super) const ENV_FILE_SIZE_HINT: &str = "; each service gets its own copy of its `env_file`, so give each service a \
                                        file with only the variables that it needs";

/// The number of file bytes that count as one value toward the project's size limit.
const BYTES_PER_VALUE: usize = 256;

/// Maximum number of variable names to list in one note.
const MAX_LISTED_NAMES: usize = 4;

/// Merges `env_file` into `environment`, and `label_file` into `labels`. Explicit values take precedence over files,
/// and later files over earlier ones. An environment key without a value takes the value of the project variable with
/// that name. Returns the number of bytes copied from files.
pub(super) fn apply(reader: &mut ProjectReader<'_>, document: &mut Node, variables: &Variables) -> usize {
    let mut cache = Cache::new();
    let mut unset = BTreeSet::new();
    let mut copied_bytes = 0;
    let Some(Value::Map(services)) = document.get_mut("services").map(|services| &mut services.value) else { return 0 };
    for service in services {
        let name = &service.key;
        let service = &mut service.value;
        copied_bytes += inline_files(reader, service, (name, "label_file", "labels"), variables, &mut cache);
        copied_bytes += inline_files(reader, service, (name, "env_file", "environment"), variables, &mut cache);
        pass_through(reader, service, name, variables, &mut unset);
        let args = service.get_mut("build").and_then(|build| build.get_mut("args"));
        // A build argument without a value is common and needs no note: it uses the default from the Dockerfile.
        fill_missing_values(reader, args, variables, |_, _| {});
    }
    copied_bytes
}

/// Entries in insertion order, with an index. A YAML map would need a linear search for each new entry.
#[derive(Default)]
struct OrderedEntries {
    entries: Vec<Entry>,
    indexes: HashMap<String, usize>,
}

impl OrderedEntries {
    fn get(&self, key: &str) -> Option<&Node> {
        Some(&self.entries.get(*self.indexes.get(key)?)?.value)
    }

    fn set(&mut self, entry: Entry) {
        let index = *self.indexes.entry(entry.key.clone()).or_insert(self.entries.len());
        match self.entries.get_mut(index) {
            Some(existing) => existing.value = entry.value,
            None => self.entries.push(entry),
        }
    }
}

fn inline_files(
    reader: &mut ProjectReader<'_>,
    service: &mut Node,
    (name, file_key, target_key): (&str, &str, &str),
    variables: &Variables,
    cache: &mut Cache,
) -> usize {
    let Some(entry) = service.remove(file_key) else { return 0 };
    let field = format!("services.{name}.{file_key}");
    let bare = if target_key == "labels" { BareValue::Empty } else { BareValue::Null };
    let existing_entry = service.get(target_key).filter(|explicit| !explicit.is_null());
    let explicit = existing_entry
        .map_or_else(|| Ok(Node::map(Vec::new(), &entry.at)), |explicit| key_value(explicit.clone(), bare));
    // `model::build` reports a value that is neither a list nor a mapping.
    let Ok(explicit) = explicit else { return 0 };
    let is_compose = reader.parsing_mode != ParsingMode::Earlier;
    let text_of = |node: Option<&Node>| node.filter(|node| is_compose && !node.is_null())?.as_str().map(str::to_owned);
    let mut merged = OrderedEntries::default();
    let mut copied_bytes = 0;
    let mut lacks_file = false;
    for reference in references(reader, &entry.value, &field) {
        if reader.is_exhausted() {
            return copied_bytes;
        }
        let path = reader.real_path("", &reference.path);
        let selected_path = if file_key == "env_file" { reader.select_env_file(&path) } else { Some(path) };
        let Some(path) = selected_path else { continue };
        if !reference.required && !reader.files.exists(&path) {
            continue;
        }
        let read = || reader.read(&path, "env file", Some((&reference.at, &field)));
        let Some(text) = cache.entry(paths::normalize(&path)).or_insert_with(read) else {
            lacks_file = true;
            continue;
        };
        // Skip this file, because it may reference variables from an earlier file that could not be read.
        if lacks_file {
            continue;
        }
        let override_lookup = |name: &str| variables.get(name).cloned().or_else(|| text_of(explicit.get(name)));
        let values =
            parse(reader, (&path, text, reference.format), &override_lookup, &|name| text_of(merged.get(name)))
                .unwrap_or_default();
        if !reader.charge_with_advice(values.len().max(text.len() / BYTES_PER_VALUE), &reference.at, ENV_FILE_SIZE_HINT)
        {
            return copied_bytes;
        }
        for Variable { name, value, .. } in values {
            copied_bytes += name.len() + value.as_ref().map_or(0, String::len);
            // A name without a value becomes an environment key without a value, or an empty label.
            let value = match value {
                Some(text) => interpolated_value(text, &reference.at),
                None if target_key == "labels" => Node::string("", &reference.at),
                None => Node::null(&reference.at),
            };
            merged.set(Entry { key: name, at: reference.at.clone(), value });
        }
    }
    if merged.entries.is_empty() {
        return copied_bytes;
    }
    for explicit in explicit.entries() {
        // In the parsing mode of earlier JACO versions (`reading: earlier`), a key without a value keeps the value from
        // the file.
        if is_compose || !explicit.value.is_null() || merged.get(&explicit.key).is_none() {
            merged.set(explicit.clone());
        }
    }
    let at = service
        .remove(target_key)
        .filter(|existing_entry| !existing_entry.value.is_null())
        .map_or_else(|| entry.at.clone(), |existing_entry| existing_entry.at);
    service.set(target_key, &at, Node::map(merged.entries, &entry.at));
    copied_bytes
}

fn interpolated_value(text: String, at: &Position) -> Node {
    let scalar = Scalar { text, plain: false, interpolated: true };
    Node { value: Value::Scalar(scalar), at: at.clone(), tag: MergeTag::None }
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
                    Some(_) => Err(Box::new(entry.value.mismatch("`raw` or omitted"))),
                },
                key if key.starts_with("x-") => Ok(()),
                key => {
                    let message = format!("unknown key {}; valid keys are `path`, `required` and `format`", quote(key));
                    Err(Box::new(Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message).at(&entry.at)))
                }
            };
            if let Err(problem) = result {
                reader.diagnostics.push(with_field(*problem, &field));
            }
        }
    } else {
        reader.diagnostics.push(with_field(item.mismatch("a path or a mapping with `path`"), field));
        return None;
    }
    if reference.path.is_empty() {
        reader.error(&item.at, field, "the path is empty");
        return None;
    }
    Some(reference)
}

/// Fills in environment keys without a value (`[FOO]` or `{FOO: }`) from the project variables.
fn pass_through(
    reader: &mut ProjectReader<'_>,
    service: &mut Node,
    name: &str,
    variables: &Variables,
    unset: &mut BTreeSet<String>,
) {
    let mut missing = Vec::new();
    fill_missing_values(reader, service.get_mut("environment"), variables, |key, at| {
        missing.extend(unset.insert(key.to_owned()).then(|| (key.to_owned(), at.clone())));
    });
    let Some((first, at)) = missing.first() else { return };
    let names = Vec::from_iter(missing.iter().take(MAX_LISTED_NAMES).map(|(key, _)| quote(key))).join(", ");
    let message = match missing.len() {
        1 => format!("{names} has no value here or in the project variables (such as .env), so it is left unset"),
        2..=MAX_LISTED_NAMES => {
            format!("{names} have no value here or in the project variables (such as .env), so they are left unset")
        }
        count => format!(
            "{names} and {} more have no value here or in the project variables (such as .env), so they are left unset",
            count - MAX_LISTED_NAMES
        ),
    };
    let mut note = Diagnostic::new(Severity::Note, ErrorCode::ValidationFailed, message).at(at);
    note.details.insert("variable".to_owned(), first.clone());
    reader.diagnostics.push(with_field(note, &format!("services.{name}.environment.{first}")));
}

/// Fills in keys without a value from the variables, and reports the keys that remain unset.
fn fill_missing_values(
    reader: &mut ProjectReader<'_>,
    pairs: Option<&mut Node>,
    variables: &Variables,
    mut report: impl FnMut(&str, &Position),
) {
    let Some(pairs) = pairs else { return };
    let mut lookup = |name: &str| {
        reader.interpolator.used.insert(name.to_owned());
        variables.get(name).or_else(|| reader.interpolator.implicit.get(name)).cloned()
    };
    match &mut pairs.value {
        Value::Scalar(_) => {}
        Value::List(items) => {
            for item in items {
                let at = item.at.clone();
                let Value::Scalar(scalar) = &mut item.value else { continue };
                if scalar.is_null() || scalar.text.contains('=') {
                    continue;
                }
                match lookup(&scalar.text) {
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
                match lookup(key) {
                    Some(text) => *value = interpolated_value(text, at),
                    None => report(key, at),
                }
            }
        }
    }
}
