//! Overrides the values in a node's configuration file with the cluster-wide settings.
//!
//! The daemon keeps a copy of the cluster record (`ClusterMeta`) next to the node certificate. This lets `jacod config`
//! show the effective values without opening the Raft store, which only one process may do.

use std::fs;
use std::io;
use std::path::Path;

use jaco_fs::{Durability, if_present, write_atomic};
use jaco_state::{Store, WatchFrom};
use jaco_types::{AcmeSettings, CLUSTER_KEY, ClusterMeta, Hostname};
use serde_json::Value;

use super::Config;

/// The path of the copy, relative to the data directory. It is moved and deleted together with the node certificate.
const CLUSTER_FILE: &str = "node/cluster.json";
/// The file that records which cluster the node has joined.
const JOIN_FILE: &str = "node/join.json";

/// This node's name in its cluster, and the cluster record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterSettings {
    hostname: Hostname,
    cluster: ClusterMeta,
    acme: Option<AcmeSettings>,
}

impl ClusterSettings {
    /// Reads the files that the daemon has saved. Returns `None` if the node is not part of a cluster, or has not been
    /// started since it joined.
    ///
    /// # Errors
    /// Fails if the files are corrupt, or if this user may not read them.
    pub(crate) fn read(data_dir: &Path) -> io::Result<Option<ClusterSettings>> {
        let (Some(join), Some(cluster)) = (read(&data_dir.join(JOIN_FILE))?, read(&data_dir.join(CLUSTER_FILE))?)
        else {
            return Ok(None);
        };
        let acme = serde_json::from_value(cluster["acme"].clone())?;
        let cluster: ClusterMeta = serde_json::from_value(cluster)?;
        // A crash may leave behind the copy from a cluster that the node has left.
        if join["cluster_id"].as_str() != Some(&cluster.cluster_id) {
            return Ok(None);
        }
        let hostname = Hostname::new(join["hostname"].as_str().unwrap_or_default()).map_err(io::Error::other)?;
        Ok(Some(ClusterSettings { hostname, cluster, acme }))
    }
}

fn read(path: &Path) -> io::Result<Option<Value>> {
    Ok(if_present(fs::read(path))?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
}

/// Saves the cluster record for [`ClusterSettings::read`].
pub(crate) fn save(data_dir: &Path, cluster: &ClusterMeta, acme: Option<&AcmeSettings>) -> io::Result<()> {
    let mut copy = serde_json::to_value(cluster)?;
    copy["acme"] = serde_json::to_value(acme)?;
    write_atomic(&data_dir.join(CLUSTER_FILE), &serde_json::to_vec_pretty(&copy)?, 0o666, Durability::Unsynced)
}

impl Config {
    /// Keeps the copy up to date until the store stops, and logs mismatches between the file and the cluster.
    pub(crate) async fn follow_cluster(&self, store: &dyn Store) {
        let mut watcher = store.watch(WatchFrom::Now);
        let mut seen = None;
        while watcher.next().await.is_some() {
            let view = store.view();
            let versions = (view.version::<ClusterMeta>(CLUSTER_KEY), view.version::<AcmeSettings>(CLUSTER_KEY));
            let Some(cluster) = view.cluster() else { continue };
            if seen == Some(versions) {
                continue;
            }
            seen = Some(versions);
            let acme = view.get(CLUSTER_KEY);
            for disagreement in [self.mismatches(cluster), self.acme_mismatches(cluster, acme)].concat() {
                tracing::warn!(%disagreement, "ignoring a setting in jacod.yaml that differs from the cluster-wide value");
            }
            if let Err(error) = save(&self.data_dir, cluster, acme) {
                tracing::warn!(%error, "cannot save the cluster-wide settings; `jacod config` cannot show them");
            }
        }
    }

    fn acme_mismatches(&self, cluster: &ClusterMeta, acme: Option<&AcmeSettings>) -> Vec<String> {
        let [file, cluster_value] =
            [&self.acme, acme.unwrap_or(&self.acme)].map(|acme| jaco_certificates::settings_of(cluster, acme));
        let different = file
            .into_iter()
            .zip(cluster_value.into_values())
            .filter(|((_, file), cluster_value)| !file.is_empty() && file != cluster_value);
        different
            .map(|((key, file), cluster_value)| {
                format!("{key}: {file} in the file, but {cluster_value} in the cluster")
            })
            .collect()
    }

    /// Returns the keys whose value in the file differs from the cluster record, each with both values. The cluster's
    /// value applies.
    pub(crate) fn mismatches(&self, cluster: &ClusterMeta) -> Vec<String> {
        let mut found = Vec::new();
        let mut compare = |key: &str, file: String, record: String| {
            if file != record {
                found.push(format!("{key}: {file} in the file, but {record} in the cluster"));
            }
        };
        compare("ipam_pool", self.ipam_pool.to_string(), cluster.ipam_pool.to_string());
        compare("mesh_cidr", self.mesh_cidr.to_string(), cluster.mesh_cidr.to_string());
        let duration = |value| humantime::format_duration(value).to_string();
        compare("node_down_after", duration(self.node_down_after), duration(cluster.node_down_after()));
        found
    }

    /// Returns the configuration with the cluster-wide settings applied.
    #[must_use]
    pub(crate) fn in_cluster(&self, cluster: &ClusterMeta) -> Config {
        Config {
            ipam_pool: cluster.ipam_pool,
            mesh_cidr: cluster.mesh_cidr,
            node_down_after: cluster.node_down_after(),
            ..self.clone()
        }
    }

    /// Serializes the effective configuration of a node in this cluster. Comments list the values that differ from the
    /// node's own file.
    pub(crate) fn to_effective_yaml(&self, settings: &ClusterSettings) -> String {
        let ClusterSettings { hostname, cluster, acme } = settings;
        let mut notes = self.mismatches(cluster);
        notes.extend(self.acme_mismatches(cluster, acme.as_ref()));
        let acme = acme.as_ref().unwrap_or(&self.acme).clone();
        if *hostname != self.hostname {
            notes.push(format!("hostname: the node joined as {hostname} and keeps that name"));
        }
        let comments: String = notes.iter().map(|note| format!("# {note}\n")).collect();
        comments + &Config { hostname: hostname.clone(), acme, ..self.in_cluster(cluster) }.to_yaml()
    }
}
