//! Checks the JSON Schema of `jaco.yaml` against the parser, in both directions.
//!
//! The parser has no schema of its own, so the tests probe it: every word in its source is tried as a key and as an enum value.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use jaco_manifest::yaml::{Budget, load};
use jaco_manifest::{Diagnostic, Diagnostics, Node, Severity};
use serde_json::{Value, json};

/// Debian's packages are not visible to a `python3` from pyenv or a virtual environment.
const PYTHON: &str = "/usr/bin/python3";
/// Path segments for a list item, and for a key that the user chooses.
const ITEM: &str = "[]";
const ANY_KEY: &str = "custom";
const NONSENSE: &str = "No name!";

/// Template keys whose values only the compose parser checks.
const COMPOSE_KEYS: [&str; 5] = ["image", "build", "command", "environment", "constraints"];

/// Values of every type, as users write them.
const SAMPLES: &str = r#"[
    true, false, "on", "off", 0, 5, 20, 21, 50, 51, 100, 101, 302, 1000, 1001, 65535, 65536, -1, 0.5, "web", "No name!", "1m30s", "1.5g",
    "50%", "/api", "https://example.com", "example.org", "*.example.org", "ops@example.org", "192.0.2.1", "192.0.2.0/24", "2001:db8::/32",
    "0 3 * * *", "@daily", "Europe/Berlin", "${VARIABLE}", "ann:$2y$05$aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
    ["web"], [["web"]], {"no_such_key": {"a": "b"}}
]"#;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn schema() -> Value {
    serde_json::from_str(include_str!("../../../../../docs/reference/jaco.schema.json")).unwrap()
}

/// The contents of the files that match the Git pathspecs, by path.
fn files(pathspecs: &[&str]) -> BTreeMap<String, String> {
    let mut command = Command::new("git");
    command.args(["ls-files", "--cached", "--others", "--exclude-standard"]).args(pathspecs).current_dir(root());
    let paths = String::from_utf8(command.output().unwrap().stdout).unwrap();
    assert!(!paths.is_empty(), "no file matches {pathspecs:?}");
    let read = |path: &str| Some((path.to_owned(), std::fs::read_to_string(root().join(path)).ok()?));
    paths.lines().filter_map(read).collect()
}

/// The one-word string literals of the parser, and of the enums that it reads.
fn candidates() -> BTreeSet<String> {
    let sources = files(&[
        "internal/interface/manifest/src/jaco_yaml*",
        "internal/interface/manifest/src/source/parsing_mode.rs",
        "internal/base/types/src/spec/route.rs",
    ]);
    let is_word = |text: &&str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    sources.values().flat_map(|text| text.split('"')).filter(is_word).map(str::to_owned).collect()
}

/// The first schema violation of each document. `None` if the validator is missing, which is reported as a skipped test.
fn violations<'a>(documents: impl Iterator<Item = &'a Value>) -> Option<Vec<Option<String>>> {
    if !Command::new(PYTHON).args(["-c", "import jsonschema"]).output().is_ok_and(|output| output.status.success()) {
        println!("SKIPPED {}: python3-jsonschema is not installed", std::thread::current().name().unwrap_or_default());
        return None;
    }
    let mut command = Command::new(PYTHON);
    command.arg(root().join("tests/schemas/validate.py")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let request = json!({"schema": schema(), "documents": Vec::from_iter(documents)});
    child.stdin.take().unwrap().write_all(request.to_string().as_bytes()).unwrap();
    Some(serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap())
}

/// Converts YAML to JSON as an editor does: unquoted booleans and numbers are not strings.
fn to_json(node: &Node) -> Value {
    match &node.value {
        jaco_manifest::Value::Scalar(scalar) if scalar.is_null() => Value::Null,
        jaco_manifest::Value::Scalar(scalar) => {
            serde_json::from_str(&scalar.text).ok().filter(|_| scalar.plain).unwrap_or_else(|| json!(scalar.text))
        }
        jaco_manifest::Value::List(items) => items.iter().map(to_json).collect(),
        jaco_manifest::Value::Map(entries) => entries.iter().map(|entry| (&entry.key, to_json(&entry.value))).collect(),
    }
}

fn from_yaml(text: &str) -> Option<Value> {
    load("jaco.yaml", text.as_bytes(), Budget::default()).ok().as_ref().map(to_json)
}

fn parser_errors(document: &Value) -> Vec<Diagnostic> {
    let mut diagnostics = Diagnostics::default();
    let node = load("jaco.yaml", document.to_string().as_bytes(), Budget::default()).unwrap();
    jaco_manifest::jaco_yaml::read(&node, &mut diagnostics);
    diagnostics.into_vec().into_iter().filter(|diagnostic| diagnostic.severity == Severity::Error).collect()
}

/// The smallest valid document that has this value at the path.
fn document_with(path: &[&str], value: Value) -> Value {
    let Some((key, parent)) = path.split_last() else { return value };
    let mut mapping = match (parent, *key) {
        (_, ITEM) => return document_with(parent, json!([value])),
        ([], _) => json!({"deployment": "shop"}),
        (["routes", ITEM], _) => json!({"domain": "shop.example.org", "service": "web", "port": 80}),
        ([.., "forward_auth"], _) => json!({"service": "login", "port": 80}),
        ([.., "rate_limit"], _) => json!({"per_second": 5}),
        ([.., "redirect"], _) => json!({"to": "https://example.com"}),
        (["sandboxes"], _) => json!({"templates": {"base": {"image": "python"}}}),
        (["sandboxes", "templates", _], _) => json!({"image": "python"}),
        (["jobs", ITEM], "time_zone") => json!({"name": "web", "schedule": "@daily"}),
        (["jobs", ITEM], _) => json!({"name": "web", "command": "true"}),
        (["services", ITEM], "hosts") => json!({"name": "web", "placement": "hosts"}),
        (["services", ITEM], _) => json!({"name": "web"}),
        ([.., "autoscale"], _) => json!({"max": 100_000, "cpu": 50}),
        ([.., "probe"], key) if key != "tcp" => json!({"http": "/"}),
        _ => json!({}),
    };
    mapping[*key] = value;
    document_with(parent, mapping)
}

/// The parser's messages about the value at this path, without those about combinations of keys.
fn errors_at(path: &[&str], value: Value) -> Vec<String> {
    let field = path.join(".").replace(".[]", "[0]");
    let errors = parser_errors(&document_with(path, value)).into_iter();
    let errors = errors.filter(|error| error.field.as_deref().unwrap_or_default().starts_with(&field));
    errors.map(|error| error.message).collect()
}

/// Every path that the schema describes, with the subschemas that apply there.
fn locations(schema: &Value) -> BTreeMap<Vec<&str>, Vec<&Value>> {
    let mut locations: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut pending = vec![(Vec::new(), schema)];
    while let Some((path, part)) = pending.pop() {
        let target = part["$ref"].as_str().map(|reference| schema.pointer(&reference[1..]).unwrap());
        let branches = ["allOf", "anyOf"].into_iter().filter_map(|keyword| part[keyword].as_array()).flatten();
        pending.extend(branches.chain(target).map(|branch| (path.clone(), branch)));
        let properties = part["properties"].as_object().into_iter().flatten().map(|(key, child)| (key.as_str(), child));
        let children = properties.chain([(ITEM, &part["items"]), (ANY_KEY, &part["additionalProperties"])]);
        for (key, child) in children.filter(|(_, child)| child.is_object()) {
            pending.push(([&path[..], &[key]].concat(), child));
        }
        locations.entry(path).or_default().push(part);
    }
    locations
}

#[test]
fn every_mapping_has_the_same_keys_and_each_key_has_a_description() {
    let (schema, candidates) = (schema(), candidates());
    let locations = locations(&schema);
    for (path, parts) in &locations {
        let Some(mapping) = parts.iter().find(|part| part["properties"].is_object()) else { continue };
        assert_eq!(mapping["additionalProperties"], false, "{path:?}");
        assert_eq!(mapping["patternProperties"], json!({"^x-": {}}), "{path:?}");
        // Only an unknown key causes the same error whatever its value.
        let is_known = |key: &&str| {
            let path = [&path[..], &[key]].concat();
            let errors = errors_at(&path, Value::Null);
            errors.is_empty() || errors != errors_at(&path, json!([[1]]))
        };
        assert!(is_known(&"x-note"), "{path:?}");
        let known = BTreeSet::from_iter(candidates.iter().map(String::as_str).filter(is_known));
        let described = BTreeSet::from_iter(mapping["properties"].as_object().unwrap().keys().map(String::as_str));
        assert_eq!(known, described, "{path:?}: the parser (left) and the schema (right) differ");
        for key in described {
            let parts = &locations[&[&path[..], &[key]].concat()];
            assert!(parts.iter().any(|part| part["description"].is_string()), "{path:?} {key} has no description");
        }
    }
}

#[test]
fn every_enum_has_the_same_values() {
    let (schema, candidates) = (schema(), candidates());
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    // The parser accepts more spellings of booleans than the schema offers. `tcp` is skipped because it also takes a port.
    let is_boolean = |word: &str| ["true", "false", "on", "off", "yes", "no", "y", "n", "1", "0"].contains(&word);
    for (path, parts) in locations(&schema) {
        let values = parts.iter().filter_map(|part| part["enum"].as_array()).flatten();
        let mut described = BTreeSet::from_iter(values.map(text));
        if described.is_empty() || path.ends_with(&["tcp"]) {
            continue;
        }
        let mut accepted = &candidates | &described;
        accepted.retain(|word| errors_at(&path, json!(word)).is_empty());
        if described.contains("true") {
            assert!(described.is_subset(&accepted), "{path:?}");
            accepted.retain(|word| !is_boolean(word));
            described.retain(|word| !is_boolean(word));
        }
        assert_eq!(accepted, described, "{path:?}: the parser (left) and the schema (right) differ");
    }
}

/// Whether the parser tolerates this value although editors should flag it: a number or boolean as text, 0 as `false`, or `false` as "unset".
fn is_discouraged(value: &Value, parts: &[&Value]) -> bool {
    let has_type = |name: &str| parts.iter().any(|part| part["type"].to_string().contains(name));
    let is_text = has_type("string") && !has_type("integer");
    (is_text && (value.is_number() || value.is_boolean())) || *value == false || *value == 0
}

#[test]
fn both_accept_the_same_kinds_of_values() {
    let schema = schema();
    let samples: Vec<Value> = serde_json::from_str(SAMPLES).unwrap();
    let mut cases = Vec::new();
    for (path, parts) in locations(&schema) {
        if path.first() == Some(&"sandboxes") && path.get(3).is_some_and(|key| COMPOSE_KEYS.contains(key)) {
            continue;
        }
        // A pattern only approximates the parser's rules for text, and ranges of durations and sizes cannot be expressed.
        let is_approximate = |sample: &Value| {
            let has_size = parts.contains(&&schema["definitions"]["size"]);
            (sample.is_string() && *sample != NONSENSE) || *sample == 0 || has_size || path == ["acme_email"]
        };
        for sample in &samples {
            let document = document_with(&path, sample.clone());
            if parser_errors(&document).is_empty() && !is_discouraged(sample, &parts) {
                cases.push((document, true));
            } else if !errors_at(&path, sample.clone()).is_empty() && !is_approximate(sample) {
                cases.push((document, false));
            }
        }
    }
    let Some(violations) = violations(cases.iter().map(|(document, _)| document)) else { return };
    let differences =
        cases.iter().zip(violations).filter(|((_, is_valid), violation)| *is_valid != violation.is_none());
    let differences = differences.map(|((document, is_valid), _)| format!("parser accepts: {is_valid}: {document}\n"));
    let differences = String::from_iter(differences);
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn every_file_and_manual_block_that_the_parser_accepts_is_valid() {
    let mut documents = Vec::from_iter(files(&["*jaco.yaml"]).into_iter().map(|(path, text)| (path, from_yaml(&text))));
    for (page, text) in files(&["*.md"]) {
        for block in text.split("```yaml").skip(1).filter_map(|rest| rest.split("```").next()) {
            let mut document = from_yaml(block).filter(Value::is_object);
            // The manual also shows fragments.
            if let Some(Value::Object(keys)) = &mut document {
                keys.entry("deployment").or_insert("shop".into());
            }
            documents.push((page.clone(), document));
        }
    }
    let extras =
        "{deployment: a, x-port: &port 80, routes: [{domain: a.test, service: a, port: *port, x-note: a}], jobs: ,
        sandboxes: {templates: {a: {image: 'python:${TAG}', environment: [A=b]}, b: {build: {context: .}}}}}";
    assert!(parser_errors(&from_yaml(extras).unwrap()).is_empty());
    documents.push(("extensions and variables".to_owned(), from_yaml(extras)));

    let parsed = documents.into_iter().filter_map(|(origin, document)| Some((origin, document?)));
    let accepted = Vec::from_iter(parsed.filter(|(_, document)| parser_errors(document).is_empty()));
    for directory in ["docs/", "examples/", "tests/"] {
        assert!(accepted.iter().any(|(origin, _)| origin.starts_with(directory)), "nothing found in {directory}");
    }
    let Some(violations) = violations(accepted.iter().map(|(_, document)| document)) else { return };
    for ((origin, _), violation) in accepted.iter().zip(violations) {
        assert_eq!(violation, None, "{origin}");
    }
}

#[test]
fn both_reject_typical_errors() {
    let errors = [
        "route: []",
        "services: {web: {replicas: 2}}",
        "services: [{replicas: 2}]",
        "services: [{name: web, replica: 2}]",
        "services: [{name: web, replicas: '${COUNT}'}]",
        "services: [{name: web, replicas: 2, autoscale: {max: 3, cpu: 50}}]",
        "services: [{name: web, replicas: 2, placement: global}]",
        "services: [{name: web, placement: hosts}]",
        "services: [{name: web, hosts: [node1]}]",
        "services: [{name: web, autoscale: {cpu: 50}}]",
        "services: [{name: web, probe: /health}]",
        "services: [{name: web, probe: {http: /health, tcp: true}}]",
        "services: [{name: web, probe: {http: /health, interval: 5}}]",
        "routes: [{domain: a.test, service: web}]",
        "routes: [{domain: 'https://a.test', service: web, port: 80}]",
        "routes: [{domain: '${DOMAIN}', service: web, port: 80}]",
        "routes: [{domain: a.test, service: web, port: '8080:80'}]",
        "routes: [{domain: a.test, service: web, port: 80, tls: true}]",
        "routes: [{domain: a.test, service: web, port: 80, path: api}]",
        "routes: [{domain: a.test, service: web, port: 80, allow: []}]",
        "routes: [{domain: a.test, service: web, port: 80, basic_auth: 'ann:secret'}]",
        "routes: [{domain: a.test, service: web, port: 80, max_5xx: 5}]",
        "routes: [{domain: a.test, service: web, port: 80, max_body: large}]",
        "jobs: [{name: report, schedule: daily}]",
        "jobs: [{name: report, time_zone: UTC}]",
        "jobs: [{name: migrate, service: web}]",
        "sandboxes: {domain: a.test}",
        "seeds: {./site: replace}",
    ];
    let texts = errors.map(|error| format!("deployment: shop\n{error}"));
    let texts = texts.iter().map(String::as_str).chain(["routes: []", "deployment: my shop"]);
    let documents = Vec::from_iter(texts.map(|text| from_yaml(text).unwrap()));
    for document in &documents {
        assert!(!parser_errors(document).is_empty(), "the parser accepts {document}");
    }
    let Some(violations) = violations(documents.iter()) else { return };
    for (document, violation) in documents.iter().zip(violations) {
        assert!(violation.is_some(), "the schema accepts {document}");
    }
}
