//! Connects this node's session (its heartbeat connection to the leader) to the other daemon components.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use jaco_controlplane::{
    HostSampler, Lease, MemoryPressure, NodeSample, SessionEvents, SessionIdentity, SessionSource, SyncMeter,
    trusted_ca_fingerprints,
};
use jaco_identity::{LiveAuthorities, LiveCredential};
use jaco_replication::HangDetector;
use jaco_runtime::LeaseHandle;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, interfaces, public_interfaces};
use crate::demand::DemandMeter;
use crate::node_record::local_node_record;
use crate::node_store::NodeStore;
use crate::trust::Trust;

/// A node with many containers has many interfaces, so they are not listed for every heartbeat.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Collects the data that this node reports to the leader.
pub(crate) struct NodeReporter {
    node_store: NodeStore,
    record: jaco_identity::JoinRecord,
    meter: Arc<DemandMeter>,
    config: Config,
    host: HostSampler,
    syncs: SyncMeter,
    memory_pressure: MemoryPressure,
    hangs: HangDetector,
    credential: Arc<LiveCredential>,
    authorities: Arc<LiveAuthorities>,
    /// The public addresses, and when they were listed.
    addresses: Mutex<(Vec<Ipv4Addr>, Option<Instant>)>,
}

impl NodeReporter {
    pub(crate) fn new(node_store: NodeStore, meter: Arc<DemandMeter>, config: Config, trust: &Trust) -> Self {
        let host = HostSampler::new(config.node_status_interval);
        let (credential, authorities) = (Arc::clone(&trust.credential), Arc::clone(&trust.authorities));
        NodeReporter {
            node_store,
            record: trust.record.clone(),
            meter,
            config,
            host,
            syncs: SyncMeter::default(),
            memory_pressure: MemoryPressure::default(),
            hangs: HangDetector::default(),
            credential,
            authorities,
            addresses: Mutex::default(),
        }
    }
}

impl SessionSource for NodeReporter {
    fn identity(&self) -> SessionIdentity {
        let local_node = local_node_record(&self.config, self.record.node_id, 0);
        let (nano_cpus, memory_bytes) = HostSampler::capacity();
        SessionIdentity {
            incarnation: self.record.incarnation,
            version: local_node.version,
            feature_level: self.config.feature_level,
            address: local_node.address,
            grpc_address: local_node.grpc_address,
            cluster_address: local_node.cluster_address,
            public_names: local_node.public_names,
            nano_cpus,
            memory_bytes,
            allowed_binds: local_node.allowed_binds,
            generic_resources: self.config.resources.clone(),
            sample_interval: self.config.node_status_interval,
        }
    }

    fn sample(&self) -> NodeSample {
        let (cpu, memory) =
            self.host.sample().inspect(|(cpu, memory)| self.meter.record_utilization(cpu.max(*memory))).unzip();
        let log = self.node_store.raft().map(|raft| raft.status().log);
        let sync = log.as_ref().map(|log| self.syncs.sample(log)).unwrap_or_default();
        let (disk_full, disk_hung) = (log.is_some_and(|log| log.disk_full), self.hangs.is_disk_hung());
        let (reconciled, memory_pressure) = (self.meter.runtime.is_reconciled(), self.memory_pressure.sample());
        NodeSample { reconciled, cpu, memory, sync, disk_full, disk_hung, memory_pressure }
    }

    fn demand(&self) -> Option<jaco_proto::v1::Demand> {
        self.meter.demand()
    }

    fn authorities(&self) -> Vec<String> {
        trusted_ca_fingerprints(&self.credential, &self.authorities)
    }

    fn public_addresses(&self) -> Vec<Ipv4Addr> {
        let (addresses, listed_at) = &mut *self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        if listed_at.is_none_or(|time| time.elapsed() >= ADDRESS_INTERVAL)
            && let Ok(all) = interfaces()
        {
            *addresses = public_interfaces(&all).map(|interface| interface.address).collect();
            *listed_at = Some(Instant::now());
        }
        addresses.clone()
    }
}

/// Forwards the events of this node's session: renewals of the lease for exclusive replicas, quorum contact, and the
/// node's removal.
pub(crate) struct SessionReceiver {
    pub(crate) lease: LeaseHandle,
    pub(crate) node_store: NodeStore,
    pub(crate) removed: CancellationToken,
    pub(crate) role_changed: CancellationToken,
}

impl SessionEvents for SessionReceiver {
    fn confirmed(&self) {
        self.node_store.record_quorum_contact();
    }

    fn lease(&self, lease: Lease) {
        self.lease.renew(jaco_runtime::Lease { expires_at: lease.until, stop_within: lease.stop_within });
    }

    fn removed(&self) {
        self.removed.cancel();
    }

    fn connected(&self, leader: jaco_types::NodeId, address: &str) {
        if let Some(store) = self.node_store.worker() {
            store.follow(jaco_workers::Leader { node: leader, address: address.to_owned() });
        }
    }

    fn role_changed(&self) {
        self.role_changed.cancel();
    }

    fn cloned(&self, original: String) {
        if let NodeStore::Worker(_, check) = &self.node_store {
            check.record_clone(original);
        }
    }
}
