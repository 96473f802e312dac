//! Validates `allowed_binds`, the host paths that any deployment may mount on this node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jaco_types::{MAX_ALLOWED_BINDS, node_path};

/// Protected directories, in addition to the configured ones. A container that can write to them can become root on the
/// node.
const KEPT: [&str; 5] = ["/dev", "/etc/jaco", "/proc", "/sys", "/var/lib/docker"];

/// Returns the normalized paths. `kept` are the paths that only the daemon and Docker may use.
pub(super) fn check(paths: &[String], kept: &[&PathBuf]) -> Result<BTreeSet<String>, String> {
    if paths.len() > MAX_ALLOWED_BINDS {
        return Err(format!("too many paths ({}); the maximum is {MAX_ALLOWED_BINDS}", paths.len()));
    }
    let kept = kept.iter().filter_map(|path| node_path(&path.display().to_string()));
    let kept: Vec<String> = kept.chain(KEPT.map(str::to_owned)).collect();
    let mut allowed: BTreeSet<String> = BTreeSet::new();
    for path in paths {
        let plain = node_path(path).ok_or_else(|| format!("{path:?} must be an absolute path without `..`"))?;
        if let Some(kept) = kept.iter().find(|kept| overlaps(&plain, kept)) {
            return Err(format!(
                "{path} contains or is inside {kept}, which would give every deployment root access to this node"
            ));
        }
        // A container that can write to the outer path could replace the inner one with a symlink to any file.
        if let Some(overlapping) = allowed.iter().find(|overlapping| overlaps(&plain, overlapping)) {
            return Err(format!("{path} and {overlapping} overlap; list only the outer path"));
        }
        allowed.insert(plain);
    }
    Ok(allowed)
}

fn overlaps(left: &str, right: &str) -> bool {
    Path::new(left).starts_with(right) || Path::new(right).starts_with(left)
}
