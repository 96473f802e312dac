//! Merges the compose files of a project, and imports the services, networks and volumes of the projects that they
//! `include`.

use super::documents::{Location, ProjectReader, with_field};
use super::{environment, extends, paths};
use crate::interpolate::Variables;
use crate::merge;
use crate::yaml::{self, Budget, Node, Position, Value, is_equivalent, quote};

/// Maximum number of files in an `include` chain. Every file of a multi-file project counts.
const MAX_CHAIN_LENGTH: usize = 16;

/// The sections that are imported from an included project.
const SECTIONS: [&str; 6] = ["services", "networks", "volumes", "configs", "secrets", "models"];

/// An entry of `include`.
struct Reference {
    paths: Vec<String>,
    project_directory: Option<String>,
    env_files: Option<Vec<String>>,
    at: Position,
}

/// The result of merging a project's documents.
pub(super) struct Merged {
    pub(super) tree: Node,
    /// For a single-file project, the original content and the tree before any step changed it.
    pub(super) original: Option<(Vec<u8>, Node)>,
}

/// Reads the files of a project and merges later files over earlier ones. Used for both the main project and included
/// projects.
pub(super) fn merged(
    reader: &mut ProjectReader<'_>,
    locations: &[Location],
    variables: &Variables,
    chain: &mut Vec<String>,
    at: Option<(&Position, &str)>,
) -> Option<Merged> {
    let mut result: Option<Node> = None;
    let mut original = None;
    for location in locations {
        let Some((mut document, text)) = reader.document(location, variables, at) else {
            reader.is_incomplete = true;
            continue;
        };
        if locations.len() == 1 {
            original = yaml::load(&location.path, &text, Budget::default()).ok().map(|tree| (text, tree));
        }
        // Rebase before `include` and `extends` add values from documents with a different base directory.
        paths::rebase(&mut document, &location.base);
        apply(reader, location, &mut document, variables, chain);
        extends::apply(reader, location, &mut document, variables);
        result = Some(match result {
            None => document,
            Some(base) => merge::merge(base, document, &mut Vec::new(), &mut reader.diagnostics),
        });
    }
    Some(Merged { tree: result?, original })
}

/// Replaces `include` in a document with the included resources. `chain` lists the files through which this document
/// was included.
fn apply(
    reader: &mut ProjectReader<'_>,
    location: &Location,
    document: &mut Node,
    variables: &Variables,
    chain: &mut Vec<String>,
) {
    let Some(include) = document.remove("include") else { return };
    if include.value.is_null() {
        return;
    }
    let Some(items) = include.value.as_list() else {
        reader.diagnostics.push(with_field(include.value.mismatch("a list of files"), "include"));
        return;
    };
    // The document overrides all entries, and a later entry overrides an earlier one.
    let mut loaded = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let field = format!("include[{index}]");
        let Some(reference) = reference(reader, item, &field) else { continue };
        match load(reader, location, &reference, variables, (chain, &field)) {
            Some(included) => loaded.push(included),
            None => reader.is_incomplete = true,
        }
    }
    loaded.into_iter().rev().for_each(|included| import(reader, document, included));
}

fn reference(reader: &mut ProjectReader<'_>, item: &Node, field: &str) -> Option<Reference> {
    let mut reference = Reference { paths: Vec::new(), project_directory: None, env_files: None, at: item.at.clone() };
    if let Some(path) = item.as_str() {
        reference.paths.push(path.to_owned());
        return Some(reference);
    }
    let Some(entries) = item.as_map() else {
        reader.diagnostics.push(with_field(item.mismatch("a path or a mapping with `path`"), field));
        return None;
    };
    for entry in entries {
        let field = format!("{field}.{}", entry.key);
        match entry.key.as_str() {
            "path" => reference.paths = strings(reader, &entry.value, &field)?,
            "env_file" => reference.env_files = Some(strings(reader, &entry.value, &field)?),
            "project_directory" => match entry.value.as_str() {
                Some(path) => reference.project_directory = Some(path.to_owned()),
                None => reader.diagnostics.push(with_field(entry.value.mismatch("a path"), &field)),
            },
            key if key.starts_with("x-") => {}
            key => {
                let known = "valid keys are `path`, `project_directory` and `env_file`";
                reader.error(&entry.at, &field, format!("unknown key {}; {known}", quote(key)));
            }
        }
    }
    if reference.paths.is_empty() {
        reader.error(&item.at, field, "`path` is required; set it to the file to include");
        return None;
    }
    Some(reference)
}

/// Parses a list of strings or a single string.
fn strings(reader: &mut ProjectReader<'_>, node: &Node, field: &str) -> Option<Vec<String>> {
    let single = std::slice::from_ref(node);
    let items = node.as_list().unwrap_or(single);
    let mut result = Vec::with_capacity(items.len());
    for item in items {
        match item.as_str() {
            Some(text) => result.push(text.to_owned()),
            None => {
                reader.diagnostics.push(with_field(item.mismatch("a path"), field));
                return None;
            }
        }
    }
    Some(result)
}

fn load(
    reader: &mut ProjectReader<'_>,
    parent: &Location,
    reference: &Reference,
    variables: &Variables,
    (chain, field): (&mut Vec<String>, &str),
) -> Option<Node> {
    if reference.paths.iter().any(|path| paths::is_remote(path)) {
        let message = "remote projects from Git or a registry are not supported; copy the file into this project";
        reader.error(&reference.at, field, message);
        return None;
    }
    let first = reference.paths.first()?;
    let base = match &reference.project_directory {
        Some(directory) => paths::join(&parent.base, directory),
        None => paths::directory(&paths::join(&parent.base, first)).to_owned(),
    };
    let locations: Vec<Location> = reference
        .paths
        .iter()
        .map(|path| Location { path: reader.real_path(&parent.base, path), base: base.clone() })
        .collect();
    for location in &locations {
        let path = paths::normalize(&location.path);
        if chain.contains(&path) {
            let names = [chain.as_slice(), &[path]].concat().join(" -> ");
            reader.error(&reference.at, field, format!("circular `include` between files: {names}"));
            return None;
        }
    }
    if chain.len() >= MAX_CHAIN_LENGTH {
        reader.error(
            &reference.at,
            field,
            format!("the `include` chain exceeds the limit of {MAX_CHAIN_LENGTH} files"),
        );
        return None;
    }
    let variables = included_variables(reader, parent, reference, &base, variables)?;
    let depth = chain.len();
    chain.extend(locations.iter().map(|location| paths::normalize(&location.path)));
    let included = merged(reader, &locations, &variables, chain, Some((&reference.at, field)));
    chain.truncate(depth);
    let mut tree = included?.tree;
    paths::set_default_contexts(&mut tree, &base);
    Some(tree)
}

/// Returns the variables for an included project. The including project's variables take precedence over the entry's
/// `env_file` or, without that key, over the `.env` in the included project's directory. Returns `None` if one of these
/// files cannot be read.
fn included_variables(
    reader: &mut ProjectReader<'_>,
    parent: &Location,
    reference: &Reference,
    base: &str,
    variables: &Variables,
) -> Option<Variables> {
    let files: Vec<String> = match &reference.env_files {
        Some(files) => files.iter().map(|file| reader.real_path(&parent.base, file)).collect(),
        None => {
            let default = reader.real_path(base, ".env");
            let is_same_directory = paths::normalize(base) == paths::normalize(&parent.base);
            let exists = reader.files.exists(&default) && !reader.files.is_directory(&default);
            if !is_same_directory && (exists || reader.withheld_env_files.is_some()) {
                vec![default]
            } else {
                Vec::new()
            }
        }
    };
    let mut result = Variables::new();
    for file in files {
        let Some(file) = reader.select_env_file(&file) else { continue };
        let override_lookup = |name: &str| variables.get(name).cloned();
        result.extend(environment::read_variables(reader, &file, Some(&reference.at), &override_lookup)?);
    }
    result.extend(variables.iter().map(|(name, value)| (name.clone(), value.clone())));
    Some(result)
}

/// Adds the included resources to the document. A resource that it already has is merged over the included one.
fn import(reader: &mut ProjectReader<'_>, document: &mut Node, included: Node) {
    let Value::Map(sections) = included.value else { return };
    for section in sections {
        if !SECTIONS.contains(&section.key.as_str()) {
            continue;
        }
        let Value::Map(resources) = section.value.value else { continue };
        if document.get(&section.key).is_none_or(Node::is_null) {
            document.set(&section.key, &section.at, Node::map(Vec::new(), &section.at));
        }
        for resource in resources {
            let Some(target) = document.get_mut(&section.key) else { continue };
            match target.entry(&resource.key) {
                None => {
                    if let Value::Map(entries) = &mut target.value {
                        entries.push(resource);
                    }
                }
                Some(known) if is_equivalent(&known.value, &resource.value) => {}
                Some(known) => {
                    let path = &mut vec![section.key.clone(), resource.key.clone()];
                    let merged = merge::merge(resource.value, known.value.clone(), path, &mut reader.diagnostics);
                    target.set(&resource.key, &resource.at, merged);
                }
            }
        }
    }
}
