//! Lists the keys that serde derives from a type, as `jq` paths. `*` stands for any key of a map.
//!
//! It reads the type's definition rather than a sample value, so it also finds optional keys and the keys of list
//! items. An unknown type or serde attribute fails the test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jaco_types::{DeploymentStatus, NodeRole, NodeState, ReplicaState, Role};
use serde_json::{Value, json};
use syn::{Attribute, Data, DataEnum, Fields, GenericArgument, PathArguments, Type};

use super::record::Interface;
use super::source::{Definition, Source, lists};

const KNOWN_ATTRIBUTES: [&str; 11] = [
    "alias",
    "default",
    "deny_unknown_fields",
    "flatten",
    "into",
    "rename",
    "rename_all",
    "skip",
    "skip_serializing_if",
    "transparent",
    "untagged",
];

/// Whether JACO writes the values or reads them.
#[derive(Clone, Copy, PartialEq)]
pub enum Direction {
    /// JACO writes the values, so a key that was always present must not become optional.
    Written,
    /// JACO reads the values, so a key that was optional must not become required.
    Read,
}

/// The location of a value in a document (a command's output, or a file).
#[derive(Clone)]
struct Place {
    /// The document's name and the path: `status .routes[].domain`.
    subject: String,
    may_be_null: bool,
    may_be_absent: bool,
}

impl Place {
    fn new(subject: String) -> Place {
        Place { subject, may_be_null: false, may_be_absent: false }
    }

    fn key(&self, key: &str) -> Place {
        Place::new(format!("{}.{key}", self.subject.trim_end_matches('.')))
    }
}

/// Collects the keys of documents.
pub struct Keys<'a> {
    pub interface: Interface,
    /// The file and name of each type that some document contains.
    pub reached: BTreeSet<(&'a Path, &'a str)>,
    source: &'a Source,
    direction: Direction,
}

impl<'a> Keys<'a> {
    pub fn new(source: &'a Source, direction: Direction) -> Self {
        Keys { interface: Interface::default(), reached: BTreeSet::new(), source, direction }
    }

    /// Adds the keys of a document whose root has the Rust type `type_name`, such as `Status` or `route::List`.
    pub fn add(&mut self, document: &str, type_name: &str) {
        self.add_value(Place::new(format!("{document} .")), &syn::parse_str(type_name).unwrap(), Path::new(document));
    }

    /// `file` is the source file that mentions the type.
    fn add_value(&mut self, place: Place, value: &Type, file: &Path) {
        let (name, arguments) = name_and_arguments(value);
        match (name.as_str(), arguments.as_slice()) {
            ("Option", [inner]) => self.add_value(Place { may_be_null: true, ..place }, inner, file),
            ("Vec" | "BTreeSet", [item]) => {
                self.add_type(&place, "list");
                self.add_value(Place::new(format!("{}[]", place.subject)), item, file);
            }
            ("BTreeMap", [_, item]) => {
                self.add_type(&place, "object");
                self.add_value(place.key("*"), item, file);
            }
            ("Amounts", []) => {
                // The alias is in another crate; this line stops compiling if its definition changes.
                let _: BTreeMap<String, u64> = jaco_types::Amounts::new();
                self.add_value(place, &syn::parse_str("BTreeMap<String, u64>").unwrap(), file);
            }
            _ => {
                if let Some(kind) = scalar(&name) {
                    self.add_type(&place, kind);
                } else if let Some(Value::Array(words)) = shared_words(&name) {
                    self.add_words(&place, words);
                } else {
                    let definition = self.definition(value, file);
                    self.add_defined(place, definition);
                }
            }
        }
    }

    fn definition(&mut self, value: &Type, file: &Path) -> &'a Definition {
        let path = path_of(value);
        let Some(definition) = self.source.find(path, file) else {
            let name = name_and_arguments(value).0;
            panic!("{}: the keys of {name} are unknown; derive `Serialize`, or extend {}", file.display(), file!());
        };
        self.reached.insert((&definition.file, &definition.name));
        definition
    }

    fn add_defined(&mut self, place: Place, definition: &Definition) {
        let options = serde_options(&definition.attributes);
        if let Some(other) = options.get("into") {
            return self.add_value(place, &syn::parse_str(other).unwrap(), &definition.file);
        }
        match &definition.data {
            Data::Struct(data) if options.contains_key("transparent") || matches!(data.fields, Fields::Unnamed(_)) => {
                self.add_value(place, only_type(&data.fields), &definition.file);
            }
            Data::Enum(data) if options.contains_key("untagged") => {
                let kind = |fields| scalar(&name_and_arguments(only_type(fields)).0).expect("a variant with a scalar");
                let kinds: BTreeSet<&str> = data.variants.iter().map(|variant| kind(&variant.fields)).collect();
                self.add_type(&place, &Vec::from_iter(kinds).join(" or "));
            }
            Data::Enum(data) => self.add_words(&place, words(data, options.contains_key("rename_all"))),
            Data::Struct(_) | Data::Union(_) => {
                self.add_type(&place, "object");
                self.add_fields(&place, definition, false);
            }
        }
    }

    /// Adds a struct's fields. `all_optional` is set if the struct is flattened from an `Option`.
    fn add_fields(&mut self, object: &Place, definition: &Definition, all_optional: bool) {
        let Data::Struct(data) = &definition.data else { panic!("{} is no struct", definition.name) };
        let has_defaults = serde_options(&definition.attributes).contains_key("default");
        for field in &data.fields {
            let options = serde_options(&field.attrs);
            if options.contains_key("skip") {
                continue;
            }
            let (type_name, arguments) = name_and_arguments(&field.ty);
            let is_option = type_name == "Option";
            if options.contains_key("flatten") {
                // Skip a type parameter. It stands for another document, whose keys are recorded separately.
                if !definition.generics.type_params().any(|parameter| parameter.ident == type_name) {
                    let inner = self.definition(if is_option { arguments[0] } else { &field.ty }, &definition.file);
                    self.add_fields(object, inner, all_optional || is_option);
                }
                continue;
            }
            let own_name = field.ident.as_ref().unwrap().to_string().replace("r#", "");
            let mut place = object.key(options.get("rename").unwrap_or(&own_name));
            let is_skipped = options.contains_key("skip_serializing_if");
            place.may_be_absent = all_optional || is_skipped;
            if self.direction == Direction::Read {
                if !(has_defaults || options.contains_key("default") || is_option || all_optional) {
                    self.interface.restrict(&place.subject, "be given", &[&object.subject]);
                }
                if let Some(alias) = options.get("alias") {
                    self.add_value(object.key(alias), &field.ty, &definition.file);
                }
            }
            // serde omits such a key instead of writing `null`.
            let value = if is_option && is_skipped { arguments[0] } else { &field.ty };
            self.add_value(place, value, &definition.file);
        }
    }

    fn add_words(&mut self, place: &Place, words: Vec<Value>) {
        self.add_type(place, "string");
        for word in words {
            self.interface.offer(&place.subject, &format!("can be {word}"));
        }
    }

    fn add_type(&mut self, place: &Place, kind: &str) {
        if self.direction == Direction::Read {
            return self.interface.offer(&place.subject, kind);
        }
        let fact = |null: bool, absent: bool| {
            format!("{kind}{}{}", if null { " or null" } else { "" }, if absent { " or absent" } else { "" })
        };
        self.interface.offer(&place.subject, &fact(place.may_be_null, place.may_be_absent));
        // Also satisfy the weaker guarantees: a program that handles a null or absent value also handles one that is
        // always present.
        for (null, absent) in [(true, place.may_be_absent), (place.may_be_null, true), (true, true)] {
            self.interface.imply(&place.subject, &fact(null, absent));
        }
    }
}

pub fn scalar(name: &str) -> Option<&'static str> {
    match name {
        "String" | "str" | "PathBuf" => Some("string"),
        "bool" => Some("boolean"),
        "u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => Some("integer"),
        "f32" | "f64" => Some("number"),
        _ => None,
    }
}

/// Returns all values of the `jaco_types` enum with this name.
pub fn shared_words(name: &str) -> Option<Value> {
    match name {
        "DeploymentStatus" => Some(json!(DeploymentStatus::ALL)),
        "NodeRole" => Some(json!(NodeRole::ALL)),
        "NodeState" => Some(json!(NodeState::ALL)),
        "ReplicaState" => Some(json!(ReplicaState::ALL)),
        "Role" => Some(json!(Role::ALL)),
        _ => None,
    }
}

pub fn words(data: &DataEnum, in_snake_case: bool) -> Vec<Value> {
    let word = |variant: &syn::Variant| {
        assert!(variant.fields.is_empty(), "the variant {} has fields; extend {}", variant.ident, file!());
        let mut word = String::new();
        for letter in variant.ident.to_string().chars() {
            if in_snake_case && letter.is_uppercase() && !word.is_empty() {
                word.push('_');
            }
            word.push(if in_snake_case { letter.to_ascii_lowercase() } else { letter });
        }
        Value::from(serde_options(&variant.attrs).remove("rename").unwrap_or(word))
    };
    data.variants.iter().map(word).collect()
}

/// Returns the options in `#[serde(…)]`, by name. An option without a value maps to an empty string.
pub fn serde_options(attributes: &[Attribute]) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for list in lists(attributes, "serde") {
        let parsed = list.parse_nested_meta(|option| {
            let has_value = option.input.peek(syn::Token![=]);
            let value = if has_value { option.value()?.parse::<syn::LitStr>()?.value() } else { String::new() };
            options.insert(option.path.require_ident()?.to_string(), value);
            Ok(())
        });
        let is_known = parsed.is_ok()
            && options.keys().all(|name| KNOWN_ATTRIBUTES.contains(&name.as_str()))
            && options.get("rename_all").is_none_or(|case| case == "snake_case");
        assert!(is_known, "the effect of #[serde({})] on the keys is unknown; extend {}", list.tokens, file!());
    }
    options
}

pub fn only_type(fields: &Fields) -> &Type {
    assert_eq!(fields.len(), 1, "the keys of a tuple are unknown; extend {}", file!());
    &fields.iter().next().unwrap().ty
}

pub fn path_of(value: &Type) -> &syn::Path {
    match value {
        Type::Path(named) => &named.path,
        Type::Reference(reference) => path_of(&reference.elem),
        other => panic!("the keys of {other:?} are unknown; extend {}", file!()),
    }
}

/// Splits a type into its name and its type arguments: `&Vec<String>` gives `Vec` and `[String]`.
pub fn name_and_arguments(value: &Type) -> (String, Vec<&Type>) {
    let last = path_of(value).segments.last().unwrap();
    let mut arguments = Vec::new();
    if let PathArguments::AngleBracketed(list) = &last.arguments {
        for argument in &list.args {
            if let GenericArgument::Type(argument) = argument {
                arguments.push(argument);
            }
        }
    }
    (last.ident.to_string(), arguments)
}
