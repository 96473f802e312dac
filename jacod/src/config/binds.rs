//! Validates `allowed_binds`, the host paths that any deployment may mount on this node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jaco_types::{MAX_ALLOWED_BINDS, node_path};

/// Protected directories, in addition to the configured ones. A container that can write to them can become root on the
/// node.
const PROTECTED: [&str; 5] = ["/dev", "/etc/jaco", "/proc", "/sys", "/var/lib/docker"];

/// Returns the normalized paths. `protected` are the paths that only the daemon and Docker may use.
pub(super) fn check(paths: &[String], protected: &[&PathBuf]) -> Result<BTreeSet<String>, String> {
    if paths.len() > MAX_ALLOWED_BINDS {
        return Err(format!("too many paths ({}); the maximum is {MAX_ALLOWED_BINDS}", paths.len()));
    }
    let protected = protected.iter().filter_map(|path| node_path(&path.display().to_string()));
    let protected: Vec<String> = protected.chain(PROTECTED.map(str::to_owned)).collect();
    let mut allowed: BTreeSet<String> = BTreeSet::new();
    for path in paths {
        let normalized = node_path(path).ok_or_else(|| format!("{path:?} must be an absolute path without `..`"))?;
        if let Some(protected) = protected.iter().find(|protected| overlaps(&normalized, protected)) {
            return Err(format!(
                "{path} contains or is inside {protected}, which would give every deployment root access to this node"
            ));
        }
        // A container that can write to the outer path could replace the inner one with a symlink to any file.
        if let Some(overlapping) = allowed.iter().find(|overlapping| overlaps(&normalized, overlapping)) {
            return Err(format!("{path} and {overlapping} overlap; list only the outer path"));
        }
        allowed.insert(normalized);
    }
    Ok(allowed)
}

fn overlaps(left: &str, right: &str) -> bool {
    Path::new(left).starts_with(right) || Path::new(right).starts_with(left)
}
