//! Provides test helpers: a manual clock, valid records, in-memory stores and clusters, and a DNS server.
//!
//! This crate is only a dev-dependency. Builders return plain records with public fields, so a test changes only the
//! fields that matter to it. Clusters require the `cluster` feature.

mod clock;
#[cfg(feature = "cluster")]
mod cluster;
mod executables;
mod faulty_store;
mod knot;
mod ports;
mod records;
mod store;
mod store_wrapper;
mod wait;

pub use clock::ManualClock;
#[cfg(feature = "cluster")]
pub use cluster::{
    ClusterError, Delivery, JumpingClock, MemoryCluster, MemoryDisk, MemoryNetwork, NetworkConditions,
    SeededRandomness, SeededStore, TokioClock, VolatileLog, target,
};
pub use executables::has_executables;
pub use faulty_store::{FaultInjector, FaultyStore};
pub use knot::Knot;
pub use ports::dead_address;
pub use records::{
    CLUSTER_ID, Deployed, INCARNATION, ReadyNode, backup_settings, blank_certificate, claim, cluster_meta, data_key,
    deployed, deployment_name, deployment_spec, git_run, git_source, hostname, ready_node, replica_desired,
    replica_observed, revision_of, route, sandbox, service, service_name,
};
pub use store::{TestStore, cluster_store, delete_and_restore_each_record, empty_store};
pub use store_wrapper::{AsStore, StoreWrapper};
pub use wait::eventually;
