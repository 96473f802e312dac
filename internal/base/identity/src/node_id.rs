//! Reads and creates the node ID: 64 random bits, stored in the data directory.
//!
//! The ID stays the same when the node's hostname or address changes. A new disk gets a new ID.

use std::path::{Path, PathBuf};

use jaco_fs::Owner;
use jaco_types::NodeId;

use crate::files::DIRECTORY_MODE;
use crate::replace;

/// Why the node ID could not be read or created.
#[derive(Debug, thiserror::Error)]
pub enum NodeIdError {
    /// The file cannot be read or written.
    #[error("cannot read or create the node ID file {path}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file does not contain a node ID.
    #[error(
        "{path} does not contain a valid node ID; nothing was changed; restore the file, or move the data directory \
         aside and rejoin the cluster"
    )]
    Corrupt {
        /// The file.
        path: PathBuf,
    },
}

/// Returns the node ID, or `None` if no daemon has started with this data directory yet.
///
/// # Errors
/// The file cannot be read, or does not contain a node ID.
pub fn load_node_id(data_dir: &Path) -> Result<Option<NodeId>, NodeIdError> {
    let path = data_dir.join("node/id");
    match std::fs::read_to_string(&path) {
        Ok(text) => NodeId::try_from(text.trim().to_owned()).map(Some).map_err(|_| NodeIdError::Corrupt { path }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(NodeIdError::Io { path, source }),
    }
}

/// Returns the node ID. If there is none yet, stores `random_id` as the ID.
///
/// # Errors
/// The file cannot be read or written, or does not contain a node ID.
pub fn load_or_create_node_id(data_dir: &Path, random_id: u64) -> Result<NodeId, NodeIdError> {
    if let Some(id) = load_node_id(data_dir)? {
        return Ok(id);
    }
    let dir = data_dir.join("node");
    let path = dir.join("id");
    let failed = |source| NodeIdError::Io { path: path.clone(), source };
    let owner = Owner::of(data_dir).map_err(failed)?;
    replace::directory(&dir, DIRECTORY_MODE, owner).map_err(failed)?;
    let id = NodeId(random_id);
    replace::file(&path, format!("{id}\n").as_bytes(), 0o600, owner).map_err(failed)?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_created_once_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load_node_id(dir.path()).unwrap(), None);
        assert_eq!(load_or_create_node_id(dir.path(), 7).unwrap(), NodeId(7));
        assert_eq!(load_or_create_node_id(dir.path(), 8).unwrap(), NodeId(7));
    }

    #[test]
    fn a_corrupt_id_is_rejected_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        load_or_create_node_id(dir.path(), 7).unwrap();
        let path = dir.path().join("node/id");
        std::fs::write(&path, "nonsense").unwrap();
        assert!(matches!(load_or_create_node_id(dir.path(), 8), Err(NodeIdError::Corrupt { .. })));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "nonsense");
    }
}
