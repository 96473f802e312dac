//! Lists the keys of `jaco.yaml` and the values that each accepts, by feeding candidates to the parser.
//!
//! The file has no schema: the code that parses a key determines its type. So every word among the string literals of
//! `jaco-manifest` is tried as a key of every mapping, and every entry of `SAMPLES` as the value of every key.

use jaco_manifest::yaml::{Budget, load};
use jaco_manifest::{Diagnostic, Diagnostics, Severity};
use serde_json::{Value, json};

use super::record::Interface;
use super::source::Source;

/// Path segments other than literal keys: a list item, and a user-defined key.
const ITEM: &str = "[]";
const ANY_KEY: &str = "*";

const NONSENSE: &str = "No name!";

/// A key that accepts one of these also accepts many of the other samples by coincidence. Those other samples are not
/// recorded for it.
const WIDE_SAMPLES: [(&str, &str); 2] = [("any text", NONSENSE), ("a name", "web")];

const SAMPLES: [(&str, &str); 15] = [
    ("a whole number", "5"),
    ("zero", "0"),
    ("a boolean", "true"),
    ("on or off", "on"),
    ("a duration", "1m30s"),
    ("a size", "1.5g"),
    ("a percentage", "50%"),
    ("a path", "/api"),
    ("a URL", "https://example.org"),
    ("an e-mail address", "ops@example.org"),
    ("an IP address", "192.0.2.1"),
    ("a range of addresses", "192.0.2.0/24"),
    ("a cron schedule", "0 3 * * *"),
    ("a time zone", "Europe/Berlin"),
    ("a user with a bcrypt hash", "ann:$2y$05$aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"),
];

/// Returns the smallest valid mapping at a path.
fn smallest(path: &[&str]) -> Value {
    match path {
        [] => json!({"deployment": "shop"}),
        ["routes", ITEM] => json!({"domain": "example.org", "service": "web", "port": 80}),
        ["routes", ITEM, "forward_auth"] => json!({"service": "login", "port": 80}),
        ["routes", ITEM, "rate_limit"] => json!({"per_second": 5}),
        ["routes", ITEM, "redirect"] => json!({"to": "https://example.com"}),
        ["sandboxes"] => json!({"templates": {"base": {"image": "python"}}}),
        ["sandboxes", "templates"] => json!({"base": {"image": "python"}}),
        ["sandboxes", "templates", _] => json!({"image": "python"}),
        ["services" | "jobs", ITEM] => json!({"name": "web"}),
        ["services", ITEM, "autoscale"] => json!({"max": 1}),
        ["services", ITEM, "probe"] => json!({"http": "/"}),
        ["volumes", _] => json!({"copies": 1}),
        _ => json!({}),
    }
}

/// Returns the smallest file that has this value at the path.
fn file_with(path: &[&str], value: Value) -> Value {
    let Some((step, outer)) = path.split_last() else { return value };
    if *step == ITEM {
        return file_with(outer, json!([value]));
    }
    let mut mapping = smallest(outer);
    if path == ["jobs", ITEM, "time_zone"] {
        // `time_zone` is parsed only if the job has a `schedule`.
        mapping["schedule"] = "0 3 * * *".into();
    }
    if path == ["services", ITEM, "probe", "tcp"] {
        // `tcp` is an alternative to `http`, so drop `http`.
        mapping = json!({});
    }
    mapping[if *step == ANY_KEY { "name" } else { *step }] = value;
    file_with(outer, mapping)
}

fn errors(file: &Value) -> Vec<Diagnostic> {
    let mut diagnostics = Diagnostics::default();
    let node = load("jaco.yaml", file.to_string().as_bytes(), Budget::default()).unwrap();
    jaco_manifest::jaco_yaml::read(&node, &mut diagnostics);
    diagnostics.into_vec().into_iter().filter(|diagnostic| diagnostic.severity == Severity::Error).collect()
}

/// Returns the error messages about the last key of the path. Errors about the enclosing mapping are skipped, because
/// they concern combinations of keys.
fn objections(path: &[&str], value: Value) -> Vec<String> {
    let keys = path.iter().rposition(|step| ![ITEM, ANY_KEY].contains(step)).map_or(0, |last| last + 1);
    let field = written(&path[..keys]).replace(ITEM, "[0]").replace(ANY_KEY, "name");
    let is_about_key =
        |error: &Diagnostic| error.field.as_deref().unwrap_or_default().starts_with(field.trim_start_matches('.'));
    errors(&file_with(path, value)).into_iter().filter(is_about_key).map(|error| error.message).collect()
}

fn accepts(path: &[&str], value: impl Into<Value>) -> bool {
    objections(path, value.into()).is_empty()
}

fn is_unknown(path: &[&str]) -> bool {
    objections(path, NONSENSE.into()).iter().any(|message| message.starts_with("unknown key"))
}

/// Formats a path, such as `.routes[].port`.
fn written(path: &[&str]) -> String {
    format!(".{}", path.join(".").replace(".[]", "[]"))
}

fn below<'a>(path: &[&'a str], step: &'a str) -> Vec<&'a str> {
    [path, &[step]].concat()
}

pub fn interface() -> Interface {
    let source = Source::read("internal/interface/manifest/src/lib.rs");
    let is_word = |text: &&str| {
        text.starts_with(|letter: char| letter.is_ascii_lowercase())
            && !text.starts_with("x-")
            && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter))
    };
    let words: Vec<&str> = source.texts.iter().map(String::as_str).filter(is_word).collect();
    let mut interface = Interface::default();
    add_mapping(&mut interface, &[], &words);
    interface
}

fn add_mapping(interface: &mut Interface, path: &[&str], words: &[&str]) {
    let subject = written(path);
    let refusals: Vec<String> = errors(&file_with(path, smallest(path))).iter().map(ToString::to_string).collect();
    assert!(
        refusals.is_empty(),
        "{subject} of jaco.yaml refuses {}: {refusals:?}\nA released mapping must not require more keys. For a new \
         one, name its required keys in `smallest` of {}.",
        smallest(path),
        file!(),
    );
    interface.offer(&subject, &format!("takes a mapping, the smallest being {}", smallest(path)));
    for key in words {
        let path = below(path, key);
        if !is_unknown(&path) {
            let name = written(&path);
            interface.offer(&name, "key");
            // Skip these keys. They are copied to the template's service, so the compose file parser checks their
            // values.
            if let ["sandboxes", "templates", _, "image" | "build" | "command" | "environment" | "constraints"] =
                path[..]
            {
                continue;
            }
            let is_read = !accepts(&path, json!([[NONSENSE]]));
            assert!(is_read, "{name} is not read; give it the keys that it needs in `file_with` of {}", file!());
            add_value(interface, &path, words);
        }
    }
}

fn add_value(interface: &mut Interface, path: &[&str], words: &[&str]) {
    add_scalars(interface, path);
    if is_unknown(&below(path, "no_such_key")) {
        add_mapping(interface, path, words);
    } else if is_unknown(&[path, &[ANY_KEY, "no_such_key"]].concat()) {
        add_mapping(interface, &below(path, ANY_KEY), words);
    } else if accepts(path, json!({"name": "web"})) {
        add_scalars(interface, &below(path, ANY_KEY));
    }
    if path.last() != Some(&ITEM) {
        add_value(interface, &below(path, ITEM), words);
    }
}

fn add_scalars(interface: &mut Interface, path: &[&str]) {
    let subject = written(path);
    let mut is_wide = false;
    for (kind, sample) in WIDE_SAMPLES.into_iter().chain(SAMPLES).filter(|(_, sample)| accepts(path, *sample)) {
        if is_wide {
            interface.imply(&subject, &format!("takes {kind}"));
        } else {
            interface.offer(&subject, &format!("takes {kind}"));
        }
        is_wide |= WIDE_SAMPLES.contains(&(kind, sample));
    }
    // For a key with a fixed set of values, the parser's error for an invalid value lists the valid ones.
    for message in objections(path, NONSENSE.into()) {
        let Some((words, _)) = message.strip_prefix("must be one of ").and_then(|rest| rest.split_once(", not "))
        else {
            continue;
        };
        for word in words.split(", ").filter(|word| accepts(path, *word)) {
            interface.offer(&subject, &format!("takes `{word}`"));
        }
    }
}
