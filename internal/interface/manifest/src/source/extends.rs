//! Resolves `extends` by merging a service over another service from the same or another file.

use std::collections::HashMap;
use std::sync::Arc;

use super::documents::{Location, ProjectReader, count_values};
use super::paths;
use crate::interpolate::Variables;
use crate::merge::merge;
use crate::yaml::{Entry, Node, Position, Value, quote};

/// Maximum length of an `extends` chain.
const MAX_CHAIN_LENGTH: usize = 32;

/// The services of a loaded file.
#[derive(Clone)]
struct File {
    location: Location,
    services: Arc<Node>,
}

/// A parsed `extends` value.
struct Reference {
    service: String,
    file: Option<String>,
    at: Position,
}

struct Resolver<'s, 'a> {
    reader: &'s mut ProjectReader<'a>,
    variables: &'s Variables,
    files: HashMap<String, Option<File>>,
    resolved: HashMap<(String, String), Node>,
    chain: Vec<(String, String)>,
}

/// Resolves every `extends` in a document.
pub(super) fn apply(reader: &mut ProjectReader<'_>, location: &Location, document: &mut Node, variables: &Variables) {
    let Some(services) = document.get("services") else { return };
    let names: Vec<String> = services
        .entries()
        .iter()
        .filter(|service| service.value.get("extends").is_some())
        .map(|service| service.key.clone())
        .collect();
    if names.is_empty() {
        return;
    }
    let file = File { location: location.clone(), services: Arc::new(services.clone()) };
    let mut resolver =
        Resolver { reader, variables, files: HashMap::new(), resolved: HashMap::new(), chain: Vec::new() };
    for name in names {
        let merged = resolver.resolve(&file, &name);
        if let (Some(merged), Some(service)) = (merged, document.get_mut("services").and_then(|s| s.get_mut(&name))) {
            *service = merged;
        }
        // A service that could not be resolved is still validated, using only its own keys.
        if let Some(service) = document.get_mut("services").and_then(|services| services.get_mut(&name)) {
            service.remove("extends");
        }
    }
}

impl Resolver<'_, '_> {
    /// Returns the service merged over the services that it extends, or `None` after reporting an error.
    fn resolve(&mut self, file: &File, name: &str) -> Option<Node> {
        let identity = (paths::normalize(&file.location.path), name.to_owned());
        if let Some(cached) = self.resolved.get(&identity) {
            return Some(cached.clone());
        }
        let mut service = file.services.get(name)?.clone();
        let Some(extends) = service.remove("extends") else {
            return Some(service);
        };
        let field = format!("services.{name}.extends");
        let reference = self.reference(&extends, &field)?;
        if let Some(cycle_start) = self.chain.iter().position(|existing| *existing == identity) {
            let chain = self.chain.iter().skip(cycle_start).map(|(_, name)| name.as_str());
            let names: Vec<&str> = chain.chain([name]).collect();
            let message = format!("circular `extends` between services: {}", names.join(" -> "));
            self.reader.error(&reference.at, &field, message);
            return None;
        }
        if self.chain.len() >= MAX_CHAIN_LENGTH {
            self.reader.error(
                &reference.at,
                &field,
                format!("the `extends` chain exceeds the limit of {MAX_CHAIN_LENGTH} services"),
            );
            return None;
        }
        let base_file = match &reference.file {
            None => file.clone(),
            Some(path) => {
                let opened = self.open(file, path, &reference.at, &field);
                self.reader.is_incomplete |= opened.is_none();
                opened?
            }
        };
        if base_file.services.get(&reference.service).is_none() {
            let may_be_in_unread_include = reference.file.is_none() && self.reader.is_incomplete;
            if may_be_in_unread_include {
                return None;
            }
            let path = &base_file.location.path;
            let message = format!("service {} is not defined in {path}", quote(&reference.service));
            self.reader.error(&reference.at, &field, message);
            return None;
        }
        if self.reader.is_exhausted() {
            return None;
        }
        self.chain.push(identity.clone());
        let base = self.resolve(&base_file, &reference.service);
        self.chain.pop();
        let base = base?;
        if !self.reader.charge(count_values(&base), &reference.at) {
            return None;
        }
        let mut path = vec!["services".to_owned(), name.to_owned()];
        let merged = merge(base, service, &mut path, &mut self.reader.diagnostics);
        self.resolved.insert(identity, merged.clone());
        Some(merged)
    }

    fn reference(&mut self, extends: &Entry, field: &str) -> Option<Reference> {
        let value = &extends.value;
        if let Some(name) = value.as_str() {
            return Some(Reference { service: name.to_owned(), file: None, at: value.at.clone() });
        }
        let Some(entries) = value.as_map() else {
            let mismatch = value.mismatch("a service name or a mapping with `service` and `file`");
            self.reader.diagnostics.push(super::documents::with_field(mismatch, field));
            return None;
        };
        let mut service = None;
        let mut file = None;
        for entry in entries {
            let slot = match entry.key.as_str() {
                "service" => &mut service,
                "file" => &mut file,
                key if key.starts_with("x-") => continue,
                key => {
                    let message = format!("unknown key {}; valid keys are `service` and `file`", quote(key));
                    self.reader.error(&entry.at, &format!("{field}.{key}"), message);
                    continue;
                }
            };
            match entry.value.as_str() {
                Some(text) => *slot = Some(text.to_owned()),
                None => {
                    let mismatch = entry.value.mismatch("a string");
                    let field = format!("{field}.{}", entry.key);
                    self.reader.diagnostics.push(super::documents::with_field(mismatch, &field));
                    return None;
                }
            }
        }
        let Some(service) = service else {
            self.reader.error(&extends.at, field, "`service` is required; set it to the service to extend");
            return None;
        };
        Some(Reference { service, file, at: value.at.clone() })
    }

    /// Loads the services of another file, and rewrites their relative paths to be relative to the project directory.
    fn open(&mut self, from: &File, path: &str, at: &Position, field: &str) -> Option<File> {
        if paths::is_remote(path) {
            let message = "remote files from Git or a registry are not supported; copy the file into the project";
            self.reader.error(at, field, message);
            return None;
        }
        let real_path = self.reader.real_path(&from.location.base, path);
        if paths::normalize(&real_path) == paths::normalize(&from.location.path) {
            return Some(from.clone());
        }
        if let Some(existing) = self.files.get(&paths::normalize(&real_path)) {
            return existing.clone();
        }
        let base = paths::directory(&paths::join(&from.location.base, path)).to_owned();
        let location = Location { path: real_path.clone(), base };
        let opened = self.reader.document(&location, self.variables, Some((at, field))).map(|(mut document, _)| {
            paths::rebase(&mut document, &location.base);
            let services = document.remove("services").map(|entry| entry.value);
            let services = services.filter(|services| matches!(services.value, Value::Map(_)));
            let services = services.unwrap_or_else(|| Node::map(Vec::new(), &document.at));
            File { location, services: Arc::new(services) }
        });
        self.files.insert(paths::normalize(&real_path), opened.clone());
        opened
    }
}
