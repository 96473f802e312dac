//! Locates the binaries under test.

use std::path::{Path, PathBuf};

/// Returns the path of a workspace binary: in `JACO_BIN_DIR` if set, else next to the current executable, else in the
/// directory above, where cargo puts binaries relative to a test. The path may not exist.
pub fn binary_path(name: &str) -> PathBuf {
    if let Some(dir) = std::env::var_os("JACO_BIN_DIR") {
        return PathBuf::from(dir).join(name);
    }
    let own = std::env::current_exe().unwrap_or_default();
    let beside = own.parent().map(|dir| dir.join(name)).unwrap_or_default();
    if beside.exists() {
        return beside;
    }
    own.parent().and_then(Path::parent).map(|dir| dir.join(name)).unwrap_or_default()
}
