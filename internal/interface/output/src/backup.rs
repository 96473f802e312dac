//! Formats the output of `backup`, `restore`, `cluster recover` and `cluster rotate-key`.

use serde::{Deserialize, Serialize};

use crate::printable::Printable;

/// A backup that was written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Backup {
    pub path: String,
    pub bytes: u64,
    pub snapshot_index: u64,
    pub cluster_id: String,
    /// SHA-256 of the file, lower-case hex.
    pub sha256: String,
}

impl Printable for Backup {
    fn table(&self) -> String {
        format!("Wrote {} bytes to {}\n", self.bytes, self.path)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.path)
    }
}

/// A restored cluster, as `jacod restore` reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub data_dir: String,
    pub cluster_id: String,
    pub snapshot_index: u64,
    pub hostname: String,
    /// The hostname in jacod.yaml, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_hostname: Option<String>,
}

impl Printable for Restored {
    fn table(&self) -> String {
        let Restored { data_dir, cluster_id, snapshot_index, hostname, configured_hostname } = self;
        let mut text = format!("Restored cluster {cluster_id} at index {snapshot_index} into {data_dir}.\n");
        if let Some(configured) = configured_hostname {
            text += &format!(
                "Set `hostname: {hostname}` in jacod.yaml before the first start; it is currently {configured}.\n"
            );
        }
        text + "Next: sudo systemctl start jaco; then join the other nodes again.\n"
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.data_dir)
    }
}

/// A recovered cluster, as `jacod recover` reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovered {
    pub data_dir: String,
    pub cluster_id: String,
    pub state_index: u64,
    pub hostname: String,
    pub old_nodes: Vec<String>,
}

impl Printable for Recovered {
    fn table(&self) -> String {
        let Recovered { data_dir, cluster_id, state_index, hostname, old_nodes } = self;
        let mut text = format!(
            "Recovered cluster {cluster_id} at index {state_index} in {data_dir}: {hostname} is its only node.\n"
        );
        if !old_nodes.is_empty() {
            text += &format!("These nodes are rejected until they join again: {}\n", old_nodes.join(", "));
        }
        text + "Next: sudo systemctl start jaco\n"
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.cluster_id)
    }
}

/// A new data key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RotatedKey {
    pub epoch: u64,
}

impl Printable for RotatedKey {
    fn table(&self) -> String {
        format!("All secrets are encrypted with data key {}\n", self.epoch)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_jacod_is_read_and_shown() {
        let output =
            r#"{"data_dir":"/d","cluster_id":"c","snapshot_index":7,"hostname":"a","configured_hostname":"b"}"#;
        let restored: Restored = serde_json::from_str(output).unwrap();
        assert!(restored.table().contains("Set `hostname: a` in jacod.yaml"), "{}", restored.table());
        let output = r#"{"data_dir":"/d","cluster_id":"c","state_index":7,"hostname":"a","old_nodes":["b","c"]}"#;
        let recovered: Recovered = serde_json::from_str(output).unwrap();
        assert!(recovered.table().contains("join again: b, c\n"), "{}", recovered.table());
    }

    #[test]
    fn backup_output_shows_size_and_path() {
        let backup =
            Backup { path: "/b".into(), bytes: 9, snapshot_index: 7, cluster_id: "c".into(), sha256: "ab".into() };
        assert_eq!(backup.table(), "Wrote 9 bytes to /b\n");
        assert_eq!(
            serde_json::to_string(&backup).unwrap(),
            r#"{"path":"/b","bytes":9,"snapshot_index":7,"cluster_id":"c","sha256":"ab"}"#
        );
    }
}
