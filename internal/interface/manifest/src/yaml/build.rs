//! Builds the YAML tree from the parser's events.
//!
//! The builder resolves aliases and merge keys, detects duplicate keys, and enforces the size limits.

use std::collections::HashMap;
use std::sync::Arc;

use jaco_types::ErrorCode;
use saphyr_parser::Tag;

use super::budget::Budget;
use super::node::{Entry, MergeTag, Node, Scalar, Value};
use super::position::Position;
use crate::diagnostic::{Diagnostic, MAX_STEP_DIAGNOSTICS, Severity};

/// The position, anchor and tag of an event.
pub(super) struct EventProperties<'a> {
    /// The position where the event starts.
    pub(super) at: Position,
    /// The parser's anchor ID, or 0 if there is no anchor.
    pub(super) anchor: usize,
    /// The YAML tag, if any.
    pub(super) tag: Option<&'a Tag>,
}

/// The meaning of a tag.
enum TagKind {
    Merge(MergeTag),
    /// The scalar is a string, whatever it looks like.
    Text,
    /// The scalar's type is inferred from its text, even if it is quoted.
    Typed,
    Ignored,
}

struct Frame {
    at: Position,
    anchor: usize,
    tag: MergeTag,
    content: Content,
    /// The size of the tree when the collection started.
    start: Size,
}

enum Content {
    List(Vec<Node>),
    Map { entries: Vec<MapEntry>, key: Option<Key> },
}

/// A key that is waiting for its value. `merge` is set for an unquoted `<<`.
struct Key {
    text: String,
    at: Position,
    merge: bool,
}

struct MapEntry {
    entry: Entry,
    merge: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

struct Anchored {
    node: Node,
    size: Size,
    plain: bool,
}

pub(super) struct Builder {
    file: Arc<str>,
    budget: Budget,
    frames: Vec<Frame>,
    root: Option<Node>,
    anchors: HashMap<usize, Anchored>,
    size: Size,
    /// The size of the anchored copies that are kept for later aliases. They count toward the same limits.
    anchored_size: Size,
    problems: Vec<Diagnostic>,
}

impl Builder {
    pub(super) fn new(file: Arc<str>, budget: Budget) -> Builder {
        Builder {
            file,
            budget,
            frames: Vec::new(),
            root: None,
            anchors: HashMap::new(),
            size: Size::default(),
            anchored_size: Size::default(),
            problems: Vec::new(),
        }
    }

    pub(super) fn position(&self, line: usize, column: usize) -> Position {
        Position { file: Arc::clone(&self.file), line, column }
    }

    pub(super) fn finish(self) -> Result<Node, Vec<Diagnostic>> {
        if !self.problems.is_empty() {
            return Err(self.problems);
        }
        let start = self.position(1, 1);
        Ok(self.root.unwrap_or_else(|| Node::null(&start)))
    }

    pub(super) fn alias(&mut self, anchor: usize, at: &Position) -> Result<(), Box<Diagnostic>> {
        let Some(anchored) = self.anchors.get(&anchor) else {
            let message = "recursive alias: the alias is inside the value that it refers to";
            return Err(parse_error(message, at));
        };
        let depth = self.frames.len() + depth_of(&anchored.node, self.budget.depth);
        let size = anchored.size;
        let plain = anchored.plain;
        if depth > self.budget.depth {
            return Err(self.too_deep(at));
        }
        self.charge(size, at)?;
        // Clone only after the check, so that an alias that exceeds the limits costs nothing.
        let Some(node) = self.anchors.get(&anchor).map(|anchored| anchored.node.clone()) else { return Ok(()) };
        self.value(node, plain)
    }

    pub(super) fn scalar(
        &mut self,
        text: String,
        plain: bool,
        properties: EventProperties<'_>,
    ) -> Result<(), Box<Diagnostic>> {
        self.charge(Size { nodes: 1, bytes: text.len() }, &properties.at)?;
        let (plain, tag) = match self.tag_kind(&properties) {
            TagKind::Merge(tag) => (plain, tag),
            TagKind::Text => (false, MergeTag::None),
            TagKind::Typed => (true, MergeTag::None),
            TagKind::Ignored => (plain, MergeTag::None),
        };
        let size = Size { nodes: 1, bytes: text.len() };
        let scalar = Scalar { text, plain, interpolated: false };
        let node = Node { value: Value::Scalar(scalar), at: properties.at, tag };
        self.store_anchor(properties.anchor, &node, size, plain)?;
        self.value(node, plain)
    }

    pub(super) fn open(&mut self, map: bool, properties: EventProperties<'_>) -> Result<(), Box<Diagnostic>> {
        if self.frames.len() >= self.budget.depth {
            return Err(self.too_deep(&properties.at));
        }
        let start = self.size;
        self.charge(Size { nodes: 1, bytes: 0 }, &properties.at)?;
        let tag = match self.tag_kind(&properties) {
            TagKind::Merge(tag) => tag,
            TagKind::Text | TagKind::Typed | TagKind::Ignored => MergeTag::None,
        };
        let content = if map { Content::Map { entries: Vec::new(), key: None } } else { Content::List(Vec::new()) };
        self.frames.push(Frame { at: properties.at, anchor: properties.anchor, tag, content, start });
        Ok(())
    }

    pub(super) fn close(&mut self) -> Result<(), Box<Diagnostic>> {
        let Some(frame) = self.frames.pop() else { return Ok(()) };
        let value = match frame.content {
            Content::List(items) => Value::List(items),
            Content::Map { entries, .. } => Value::Map(self.close_map(entries)),
        };
        let size = Size { nodes: self.size.nodes - frame.start.nodes, bytes: self.size.bytes - frame.start.bytes };
        let node = Node { value, at: frame.at, tag: frame.tag };
        self.store_anchor(frame.anchor, &node, size, false)?;
        self.value(node, false)
    }

    /// Adds a completed node to the open list or map, as a key or a value. If no collection is open, the node is the
    /// root.
    fn value(&mut self, node: Node, plain: bool) -> Result<(), Box<Diagnostic>> {
        let Some(frame) = self.frames.last_mut() else {
            self.root = Some(node);
            return Ok(());
        };
        match &mut frame.content {
            Content::List(items) => items.push(node),
            Content::Map { entries, key } => match key.take() {
                Some(Key { text, at, merge }) => {
                    entries.push(MapEntry { entry: Entry { key: text, at, value: node }, merge });
                }
                None => {
                    let Value::Scalar(scalar) = node.value else {
                        let message = "a key must be a string, not a list or a mapping";
                        return Err(parse_error(message, &node.at));
                    };
                    if scalar.is_null() {
                        let message = "missing key before `:`";
                        return Err(parse_error(message, &node.at));
                    }
                    *key = Some(Key { merge: plain && scalar.text == "<<", text: scalar.text, at: node.at });
                }
            },
        }
        Ok(())
    }

    fn store_anchor(&mut self, anchor: usize, node: &Node, size: Size, plain: bool) -> Result<(), Box<Diagnostic>> {
        if anchor == 0 {
            return Ok(());
        }
        self.anchored_size.nodes += size.nodes;
        self.anchored_size.bytes += size.bytes;
        self.check_budget(&node.at)?;
        self.anchors.insert(anchor, Anchored { node: node.clone(), size, plain });
        Ok(())
    }

    fn charge(&mut self, size: Size, at: &Position) -> Result<(), Box<Diagnostic>> {
        self.size.nodes += size.nodes;
        self.size.bytes += size.bytes;
        self.check_budget(at)
    }

    fn check_budget(&self, at: &Position) -> Result<(), Box<Diagnostic>> {
        let (what, limit) = if self.size.nodes + self.anchored_size.nodes > self.budget.nodes {
            ("values", self.budget.nodes)
        } else if self.size.bytes + self.anchored_size.bytes > self.budget.scalar_bytes {
            ("bytes of text", self.budget.scalar_bytes)
        } else {
            return Ok(());
        };
        let message = format!("the document exceeds the limit of {limit} {what} after its aliases are expanded");
        Err(too_large(message, limit, at))
    }

    fn too_deep(&self, at: &Position) -> Box<Diagnostic> {
        let limit = self.budget.depth;
        too_large(format!("mappings and lists are nested more than {limit} levels deep"), limit, at)
    }

    /// Returns the dotted path of the next value.
    fn path(&self) -> String {
        let mut path = String::new();
        for frame in &self.frames {
            match &frame.content {
                Content::List(items) => path.push_str(&format!("[{}]", items.len())),
                Content::Map { key: Some(key), .. } => {
                    if !path.is_empty() {
                        path.push('.');
                    }
                    path.push_str(&key.text);
                }
                Content::Map { key: None, .. } => {}
            }
        }
        path
    }

    fn invalid(&mut self, message: String, at: &Position, field: &str) {
        let mut diagnostic = Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message).at(at);
        if !field.is_empty() {
            diagnostic = diagnostic.field(field);
        }
        if self.problems.len() < MAX_STEP_DIAGNOSTICS {
            self.problems.push(diagnostic);
        }
    }

    /// Detects duplicate keys and resolves `<<`. Explicit keys take precedence over merged ones, and earlier merged
    /// maps over later ones.
    fn close_map(&mut self, entries: Vec<MapEntry>) -> Vec<Entry> {
        let mut seen: HashMap<String, Position> = HashMap::with_capacity(entries.len());
        for MapEntry { entry, .. } in &entries {
            if let Some(first) = seen.get(&entry.key) {
                // Stop early, because each further error would build a path that copies all of its parent keys.
                if self.problems.len() >= MAX_STEP_DIAGNOSTICS {
                    break;
                }
                let path = self.path();
                let field = if path.is_empty() { entry.key.clone() } else { format!("{path}.{}", entry.key) };
                let hint = if entry.key == "<<" { "; to merge several mappings, write `<<: [*a, *b]`" } else { "" };
                let first = format!("{}:{}", first.line, first.column);
                let message = format!("duplicate key {}, first defined at {first}{hint}", super::quote(&entry.key));
                self.invalid(message, &entry.at, &field);
            } else {
                seen.insert(entry.key.clone(), entry.at.clone());
            }
        }
        if !entries.iter().any(|entry| entry.merge) {
            return entries.into_iter().map(|entry| entry.entry).collect();
        }
        let mut result = Vec::with_capacity(entries.len());
        for MapEntry { entry, merge } in entries {
            if !merge {
                result.push(entry);
                continue;
            }
            for source in self.merge_sources(entry) {
                if !seen.contains_key(&source.key) {
                    seen.insert(source.key.clone(), source.at.clone());
                    result.push(source);
                }
            }
        }
        result
    }

    /// Returns the entries that a `<<` merges into its map.
    fn merge_sources(&mut self, merge: Entry) -> Vec<Entry> {
        let path = self.path();
        let field = if path.is_empty() { "<<".to_owned() } else { format!("{path}.<<") };
        match merge.value.value {
            Value::Map(entries) => entries,
            Value::List(items) => {
                let mut all = Vec::new();
                for item in items {
                    match item.value {
                        Value::Map(entries) => all.extend(entries),
                        Value::Scalar(_) | Value::List(_) => {
                            let message = format!("`<<` can merge only mappings, not {}", item.kind());
                            self.invalid(message, &item.at, &field);
                        }
                    }
                }
                all
            }
            Value::Scalar(_) => {
                let message = format!("`<<` requires a mapping or a list of mappings, not {}", merge.value.kind());
                self.invalid(message, &merge.value.at, &field);
                Vec::new()
            }
        }
    }

    fn tag_kind(&mut self, properties: &EventProperties<'_>) -> TagKind {
        let Some(tag) = properties.tag else { return TagKind::Ignored };
        if tag.is_yaml_core_schema() {
            match tag.suffix.as_str() {
                "str" => return TagKind::Text,
                "null" | "bool" | "int" | "float" => return TagKind::Typed,
                "map" | "seq" | "merge" => return TagKind::Ignored,
                _ => {}
            }
        }
        let text = format!("{}{}", tag.handle, tag.suffix);
        match text.as_str() {
            "!" => TagKind::Text,
            "!reset" => TagKind::Merge(MergeTag::Reset),
            "!override" => TagKind::Merge(MergeTag::Override),
            _ => {
                let message = format!("unsupported YAML tag {}; remove it", super::quote(&text));
                let path = self.path();
                self.invalid(message, &properties.at, &path);
                TagKind::Ignored
            }
        }
    }
}

fn parse_error(message: &str, at: &Position) -> Box<Diagnostic> {
    Box::new(Diagnostic::new(Severity::Error, ErrorCode::ParseFailed, message).at(at))
}

fn too_large(message: String, limit: usize, at: &Position) -> Box<Diagnostic> {
    let mut diagnostic = Diagnostic::new(Severity::Error, ErrorCode::RequestTooLarge, message).at(at);
    diagnostic.details.insert("limit".to_owned(), limit.to_string());
    Box::new(diagnostic)
}

/// Returns the nesting depth of a value, counted up to `limit`. An anchored value never exceeds `limit`.
fn depth_of(node: &Node, limit: usize) -> usize {
    if limit == 0 {
        return 0;
    }
    match &node.value {
        Value::Scalar(_) => 0,
        Value::List(items) => 1 + items.iter().map(|item| depth_of(item, limit - 1)).max().unwrap_or(0),
        Value::Map(entries) => 1 + entries.iter().map(|entry| depth_of(&entry.value, limit - 1)).max().unwrap_or(0),
    }
}
