//! Checks that the compose reference lists every key with the same support status as the code.

use std::collections::BTreeMap;
use std::path::Path;

use jaco_manifest::reading::keys::{self, SupportStatus, Table};

/// Every key table, with the name of its marker in the page.
const TABLES: &[(&str, &Table)] = &[
    ("TOP", &keys::TOP),
    ("SERVICE", &keys::SERVICE),
    ("BUILD", &keys::BUILD),
    ("DEPLOY", &keys::DEPLOY),
    ("ROLLOUT", &keys::ROLLOUT),
    ("GENERIC_RESOURCE", &keys::GENERIC_RESOURCE),
    ("DISCRETE_RESOURCE", &keys::DISCRETE_RESOURCE),
    ("RESOURCES", &keys::RESOURCES),
    ("LIMITS", &keys::LIMITS),
    ("RESERVATIONS", &keys::RESERVATIONS),
    ("DEVICE_REQUEST", &keys::DEVICE_REQUEST),
    ("DEVICE", &keys::DEVICE),
    ("DEPENDENCY", &keys::DEPENDENCY),
    ("HEALTHCHECK", &keys::HEALTHCHECK),
    ("LOGGING", &keys::LOGGING),
    ("ATTACHMENT", &keys::ATTACHMENT),
    ("PORT", &keys::PORT),
    ("MOUNT", &keys::MOUNT),
    ("MOUNT_BIND", &keys::MOUNT_BIND),
    ("MOUNT_VOLUME", &keys::MOUNT_VOLUME),
    ("MOUNT_TMPFS", &keys::MOUNT_TMPFS),
    ("ULIMIT", &keys::ULIMIT),
    ("NETWORK", &keys::NETWORK),
    ("VOLUME", &keys::VOLUME),
    ("SECRET", &keys::SECRET),
    ("CONFIG", &keys::CONFIG),
    ("RESTART_POLICY", &keys::RESTART_POLICY),
    ("PLACEMENT", &keys::PLACEMENT),
    ("PREFERENCE", &keys::PREFERENCE),
    ("HOOK", &keys::HOOK),
    ("SECRET_MOUNT", &keys::SECRET_MOUNT),
];

type Rows = BTreeMap<String, String>;

/// Returns the key and status of each row, grouped by the `<!-- keys: NAME -->` marker above its table.
fn documented(page: &str) -> BTreeMap<String, Rows> {
    let mut tables: BTreeMap<String, Rows> = BTreeMap::new();
    let mut current: Option<&mut Rows> = None;
    for line in page.lines() {
        if let Some(name) = line.strip_prefix("<!-- keys: ").and_then(|rest| rest.strip_suffix(" -->")) {
            assert!(!tables.contains_key(name), "two tables are marked {name}");
            current = Some(tables.entry(name.to_owned()).or_default());
        } else if line.starts_with('#') {
            current = None;
        } else if let Some(rows) = current.as_deref_mut()
            && let Some((key, rest)) = line.strip_prefix("| `").and_then(|line| line.split_once("` | "))
        {
            let status = rest.split(" |").next().unwrap_or_default().trim();
            let known = rows.insert(key.to_owned(), status.to_owned());
            assert!(known.is_none(), "`{key}` stands twice in one table");
        }
    }
    tables
}

fn word(status: SupportStatus) -> &'static str {
    match status {
        SupportStatus::Supported => "supported",
        SupportStatus::Note(_) | SupportStatus::Warning(_) => "no effect",
        SupportStatus::Rejected(_) => "refused",
        SupportStatus::NotYet(_) => "not yet",
        SupportStatus::Legacy(_) => "old format",
        SupportStatus::Client(_) => "client",
    }
}

#[test]
fn the_compose_reference_lists_every_key_with_its_status() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/compose.md");
    let documented = documented(&std::fs::read_to_string(path).unwrap());
    let expected: BTreeMap<String, Rows> = TABLES
        .iter()
        .map(|(name, table)| {
            let row = |key: &keys::Key| (key.name.to_owned(), word(key.status).to_owned());
            ((*name).to_owned(), table.keys.iter().map(row).collect())
        })
        .collect();
    let mut wrong = Vec::new();
    for name in expected.keys().chain(documented.keys()) {
        let empty = Rows::new();
        let (page, code) = (documented.get(name).unwrap_or(&empty), expected.get(name).unwrap_or(&empty));
        for key in page.keys().chain(code.keys()) {
            if page.get(key) != code.get(key) {
                wrong.push(format!("{name} `{key}`: the page says {:?}, the code {:?}", page.get(key), code.get(key)));
            }
        }
    }
    wrong.sort();
    wrong.dedup();
    assert!(wrong.is_empty(), "docs/reference/compose.md:\n{}", wrong.join("\n"));
}

#[test]
fn no_table_of_keys_is_left_out_of_the_comparison() {
    let sources = [include_str!("../../src/reading/keys.rs"), include_str!("../../src/reading/keys/parts.rs")];
    let tables: usize = sources.iter().map(|source| source.matches("pub static ").count()).sum();
    assert_eq!(tables, TABLES.len(), "a table was added or removed: bring TABLES and the page up to date");
}
