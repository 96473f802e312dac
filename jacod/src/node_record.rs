//! Builds the record that describes this node to its cluster.

use std::collections::BTreeMap;

use jaco_types::{Node, NodeId};

use crate::config::Config;

/// Returns this node's record, without its keys. `listen_addr` and `cluster_addr` may have different IP addresses.
pub(crate) fn local_node_record(config: &Config, id: NodeId, now_ms: u64) -> Node {
    Node {
        id,
        hostname: config.hostname.clone(),
        address: config.advertised(config.cluster_addr).ip().to_string(),
        grpc_address: config.advertised(config.listen_addr).to_string(),
        version: config.version.clone(),
        joined_at_ms: now_ms,
        cluster_address: config.advertised(config.cluster_addr).to_string(),
        public_keys: Vec::new(),
        seal_key: String::new(),
        labels: BTreeMap::new(),
        public_names: config.public_names.clone(),
        allowed_binds: config.allowed_binds.clone(),
        architecture: String::new(),
        public_addresses: Default::default(),
        cordoned: false,
        role: Default::default(),
        is_demoting: false,
        has_ingress: false,
        resources: Default::default(),
    }
}
