//! Checks the licenses of the crates that are linked into the binaries.

use crate::workspace::{metadata, text};

/// Licenses allowed for crates that are linked into the binaries. If a crate offers alternatives, one allowed license
/// is enough.
const LICENSES: &[&str] = &[
    "MIT",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "ISC",
    "Zlib",
    "Unicode-3.0",
    "Unlicense",
    "0BSD",
    "CC0-1.0",
    "MIT-0",
    "BSL-1.0",
    "MPL-2.0",
    "MPL-2.0+",
];

/// Whether [`LICENSES`] satisfies a license expression: every `AND` part needs one allowed `OR` alternative.
fn is_license_allowed(expression: &str) -> bool {
    expression
        .replace(['(', ')'], " ")
        .replace('/', " OR ")
        .split(" AND ")
        .all(|part| part.split(" OR ").any(|alternative| LICENSES.contains(&alternative.trim())))
}

#[test]
fn every_linked_crate_has_an_allowed_license() {
    let metadata = metadata();
    let violations: Vec<String> = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|package| !is_license_allowed(text(&package["license"])))
        .map(|package| format!("{} {}: {:?}", text(&package["name"]), text(&package["version"]), package["license"]))
        .collect();
    assert!(violations.is_empty(), "licenses outside the policy:\n{}", violations.join("\n"));
}

#[test]
fn one_allowed_license_alternative_is_enough() {
    assert!(is_license_allowed("MIT OR GPL-3.0"));
    assert!(is_license_allowed("(MIT OR Apache-2.0) AND Unicode-3.0"));
    assert!(is_license_allowed("MIT/Apache-2.0"));
    assert!(!is_license_allowed("GPL-3.0-or-later"));
    assert!(!is_license_allowed("MIT AND GPL-2.0"));
    assert!(!is_license_allowed(""));
}
