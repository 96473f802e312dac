//! Generates `components.schemas` of the OpenAPI description from the output types. `JACO_BLESS=1 cargo test -p jaco openapi` updates them.
//!
//! The rest of the description is written manually, and `jaco-web` checks it against the request parser. Nested types are inlined, so
//! that renaming a Rust type does not change the description.

use std::path::Path;

use serde_json::{Map, Value, json};
use syn::{Data, Fields, Type};

use super::record::in_repository;
use super::serde_keys::{name_and_arguments, only_type, path_of, scalar, serde_options, shared_words, words};
use super::source::{Definition, Source};

const DESCRIPTION: &str = "docs/reference/openapi.json";
/// Everything after this text is generated.
const MARKER: &str = "\n    \"schemas\": ";
const MAX_INLINE_LENGTH: usize = 100;

/// The schema names and Rust types of the responses that a node without a quorum marks as stale.
const RESPONSES: [(&str, &str); 5] = [
    ("Change", "change::Applied"),
    ("DryRun", "change::DryRun"),
    ("Problems", "http_api::Problems"),
    ("Rollback", "change::RolledBack"),
    ("Status", "status::Status"),
];
const STALE_MARKER: &str = "printable::Marked";
/// The schema names and Rust types of errors and log stream items.
const MESSAGES: [(&str, &str); 3] =
    [("Error", "report::ErrorReport"), ("LogLine", "log::Line"), ("Warning", "report::WarningReport")];

/// `file` is the file that mentions the type.
fn schema_of(source: &Source, value: &Type, file: &Path) -> Value {
    let (name, arguments) = name_and_arguments(value);
    match (name.as_str(), arguments.as_slice()) {
        ("Option", [inner]) => json!({"anyOf": [schema_of(source, inner, file), {"type": "null"}]}),
        ("Vec" | "BTreeSet", [item]) => json!({"type": "array", "items": schema_of(source, item, file)}),
        ("BTreeMap", [_, item]) => json!({"type": "object", "additionalProperties": schema_of(source, item, file)}),
        _ => match (scalar(&name), shared_words(&name), source.find(path_of(value), file)) {
            (Some(kind), ..) => json!({"type": kind}),
            (_, Some(values), _) => json!({"type": "string", "enum": values}),
            (.., Some(definition)) => schema_of_definition(source, definition),
            (None, None, None) => panic!("{}: {name} has no schema; extend {}", file.display(), file!()),
        },
    }
}

fn schema_of_definition(source: &Source, definition: &Definition) -> Value {
    let options = serde_options(&definition.attributes);
    let schema = |value: &Type| schema_of(source, value, &definition.file);
    if let Some(other) = options.get("into") {
        return schema(&syn::parse_str(other).unwrap());
    }
    match &definition.data {
        Data::Struct(data) if options.contains_key("transparent") || matches!(data.fields, Fields::Unnamed(_)) => {
            schema(only_type(&data.fields))
        }
        Data::Struct(data) => object_schema(source, definition, &data.fields),
        Data::Enum(data) if options.contains_key("untagged") => {
            json!({"anyOf": Vec::from_iter(data.variants.iter().map(|variant| schema(only_type(&variant.fields))))})
        }
        Data::Enum(data) => json!({"type": "string", "enum": words(data, options.contains_key("rename_all"))}),
        Data::Union(_) => panic!("{} is a union", definition.name),
    }
}

fn object_schema(source: &Source, definition: &Definition, fields: &Fields) -> Value {
    let (mut properties, mut required) = (Map::new(), Vec::new());
    for field in fields {
        let options = serde_options(&field.attrs);
        let (type_name, arguments) = name_and_arguments(&field.ty);
        let is_flattened = options.contains_key("flatten");
        let is_generic = definition.generics.type_params().any(|parameter| parameter.ident == type_name);
        if options.contains_key("skip") || (is_flattened && is_generic) {
            continue;
        }
        let is_option = type_name == "Option";
        let may_be_absent = options.contains_key("skip_serializing_if") || (is_flattened && is_option);
        // serde omits such a key instead of writing `null`.
        let value = if is_option && may_be_absent { arguments[0] } else { &field.ty };
        let schema = schema_of(source, value, &definition.file);
        let required_keys = if is_flattened {
            properties.extend(schema["properties"].as_object().unwrap().clone());
            schema["required"].as_array().unwrap().clone()
        } else {
            let field_name = field.ident.as_ref().unwrap().to_string().replace("r#", "");
            let key = options.get("rename").cloned().unwrap_or(field_name);
            properties.insert(key.clone(), schema);
            vec![key.into()]
        };
        if !may_be_absent {
            required.extend(required_keys);
        }
    }
    json!({"type": "object", "properties": properties, "required": required})
}

/// Formats JSON with short values on one line, which halves the length of the file.
fn formatted(value: &Value, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let (open, items, close) = match value {
        Value::Object(map) => {
            let entries = map.iter().map(|(key, value)| format!("{}: {}", json!(key), formatted(value, &inner)));
            ('{', Vec::from_iter(entries), '}')
        }
        Value::Array(items) => ('[', Vec::from_iter(items.iter().map(|item| formatted(item, &inner))), ']'),
        _ => return value.to_string(),
    };
    let inline = items.join(", ");
    if inline.len() <= MAX_INLINE_LENGTH {
        return format!("{open}{inline}{close}");
    }
    format!("{open}\n{inner}{}\n{indent}{close}", items.join(&format!(",\n{inner}")))
}

#[test]
fn the_response_schemas_match_the_output_types() {
    let source = Source::read("internal/interface/output/src/lib.rs").and("internal/interface/web/src/http_api.rs");
    let schema = |name: &str| schema_of(&source, &syn::parse_str(name).unwrap(), Path::new(DESCRIPTION));
    let mut schemas = Map::from_iter(MESSAGES.map(|(name, rust_type)| (name.to_owned(), schema(rust_type))));
    let stale = schema(STALE_MARKER)["properties"].as_object().unwrap().clone();
    for (name, rust_type) in RESPONSES {
        let mut response = schema(rust_type);
        response["properties"].as_object_mut().unwrap().extend(stale.clone());
        schemas.insert(name.to_owned(), response);
    }

    let path = in_repository(DESCRIPTION);
    let current = std::fs::read_to_string(&path).unwrap();
    let (manual_part, _) = current.split_once(MARKER).unwrap();
    for name in schemas.keys() {
        assert!(manual_part.contains(&format!("\"#/components/schemas/{name}\"")), "no response uses {name}");
    }
    let expected = format!("{manual_part}{MARKER}{}\n  }}\n}}\n", formatted(&schemas.into(), "    "));
    if std::env::var_os("JACO_BLESS").is_some() {
        return std::fs::write(&path, expected).unwrap();
    }
    assert!(current == expected, "{DESCRIPTION} is outdated; run: JACO_BLESS=1 cargo test -p jaco openapi");
}
