//! Provides read access to the store through views, which are immutable snapshots at one log index.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use jaco_types::{
    CLUSTER_KEY, ClusterMeta, CustomCertificate, DashboardSite, Deployment, DeploymentName, DeploymentRevision,
    DeploymentSpec, Domain, Job, JobSpec, Node, NodeId, NodeState, NodeStatus, PairState, Placeholder, ReplicaDesired,
    ReplicatedVolume, ReplicationPhase, Route, RouteTls, ServiceName, Stored, VolumeCopy,
};

use crate::audit::{AuditLog, AuditRecord};
use crate::record::{Change, Record};
use crate::request::RequestTable;
use crate::transaction::{Commit, RequestId};

const FLAP_THRESHOLD: usize = 3;
/// How long an outage counts in [`View::flapping_hosts`].
pub const FLAP_WINDOW_MS: u64 = 10 * 60_000;

pub(crate) type Records = OrdMap<Arc<str>, Arc<Record>>;

/// The whole state. Its maps are persistent data structures, so a clone shares everything with the original.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contents {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) now_ms: u64,
    /// The records by kind number. A kind without records has no map.
    pub(crate) kinds: OrdMap<u32, Records>,
    /// The records that are assigned to a node, by node and kind number. Computed from `kinds`, and not part of snapshots.
    pub(crate) by_node: OrdMap<(NodeId, u32), Records>,
    /// Sum of [`Record::size`] over all records. Snapshots do not contain it, because it is computed from the records.
    pub(crate) record_bytes: u64,
    pub(crate) requests: RequestTable,
    pub(crate) audit: AuditLog,
}

impl Contents {
    /// Stores a record, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, record: Record) -> Option<Arc<Record>> {
        self.insert_shared(Arc::new(record))
    }

    /// Like `insert`, for a record that is shared with another view.
    pub(crate) fn insert_shared(&mut self, record: Arc<Record>) -> Option<Arc<Record>> {
        let before = self.kinds.entry(record.kind).or_default().insert(record.key.clone(), record.clone());
        if let Some(before) = &before {
            self.remove_derived(before);
        }
        self.record_bytes += record.size();
        if let Some(node) = record.assigned_node() {
            self.by_node.entry((node, record.kind)).or_default().insert(record.key.clone(), record);
        }
        before
    }

    /// Deletes a record, and returns it.
    pub(crate) fn remove(&mut self, kind: u32, key: &str) -> Option<Arc<Record>> {
        let removed = remove_from(&mut self.kinds, &kind, key)?;
        self.remove_derived(&removed);
        Some(removed)
    }

    /// Removes a record from the fields that are derived from `kinds`.
    fn remove_derived(&mut self, record: &Record) {
        self.record_bytes -= record.size();
        if let Some(node) = record.assigned_node() {
            remove_from(&mut self.by_node, &(node, record.kind), &record.key);
        }
    }
}

/// Removes a record from its group, and removes the group if it becomes empty.
fn remove_from<G: Ord + Clone>(groups: &mut OrdMap<G, Records>, group: &G, key: &str) -> Option<Arc<Record>> {
    let records = groups.get_mut(group)?;
    let removed = records.remove(key);
    if records.is_empty() {
        groups.remove(group);
    }
    removed
}

/// An immutable view of the cluster state at one log index. Cloning it only copies a reference.
#[derive(Debug, Clone, Default)]
pub struct View(pub(crate) Arc<Contents>);

impl View {
    /// Returns the view of a store that has applied nothing.
    pub fn empty() -> Self {
        View::default()
    }

    /// Returns the log index of the last applied entry, or 0 if there is none.
    pub fn index(&self) -> u64 {
        self.0.index
    }

    /// Returns the term of the last applied entry.
    pub fn term(&self) -> u64 {
        self.0.term
    }

    /// Returns the cluster time of the newest entry, in milliseconds since the Unix epoch. It never decreases.
    pub fn now_ms(&self) -> u64 {
        self.0.now_ms
    }

    /// Returns the record of this type with this key.
    pub fn get<T: Stored>(&self, key: &str) -> Option<&T> {
        self.record(T::KIND as u32, key).and_then(|record| record.entity())
    }

    /// Returns the version of the record of this type with this key, even if this binary cannot decode its body.
    pub fn version<T: Stored>(&self, key: &str) -> Option<u64> {
        self.record(T::KIND as u32, key).map(|record| record.version)
    }

    /// Returns a raw record, with its bytes and version.
    pub fn record(&self, kind: u32, key: &str) -> Option<&Arc<Record>> {
        self.0.kinds.get(&kind)?.get(key)
    }

    /// Returns all records of this type, in key order.
    pub fn list<'a, T: Stored + 'a>(&'a self) -> impl Iterator<Item = &'a T> {
        self.0
            .kinds
            .get(&(T::KIND as u32))
            .into_iter()
            .flat_map(|records| records.values())
            .filter_map(|record| record.entity())
    }

    /// Returns the records of this type whose key starts with `prefix`, in key order.
    pub fn list_prefix<'a, T: Stored + 'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a T> {
        self.0
            .kinds
            .get(&(T::KIND as u32))
            .into_iter()
            .flat_map(move |records| records.range::<_, str>((Bound::Included(prefix), Bound::Unbounded)))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .filter_map(|(_, record)| record.entity())
    }

    /// Returns the records of this type that are [assigned](jaco_types::Entity::assigned_node) to a node, in key order.
    /// The cost does not depend on the records of other nodes.
    pub fn on_node<'a, T: Stored + 'a>(&'a self, node: NodeId) -> impl Iterator<Item = &'a T> {
        let records = self.0.by_node.get(&(node, T::KIND as u32));
        records.into_iter().flat_map(Records::values).filter_map(|record| record.entity())
    }

    /// Returns the number of records of this type.
    pub fn count<T: Stored>(&self) -> usize {
        self.0.kinds.get(&(T::KIND as u32)).map_or(0, OrdMap::len)
    }

    /// Returns every record, ordered by kind number and key.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.0.kinds.values().flat_map(|records| records.values())
    }

    /// Returns the records from this kind and key onward, in the same order, so that a reader can resume there.
    pub fn records_from<'a>(&'a self, kind: u32, key: &'a str) -> impl Iterator<Item = &'a Arc<Record>> {
        let rest = self.0.kinds.get(&kind).into_iter();
        let rest = rest.flat_map(move |records| records.range::<_, str>((Bound::Included(key), Bound::Unbounded)));
        let later = self.0.kinds.range((Bound::Excluded(kind), Bound::Unbounded));
        rest.map(|(_, record)| record).chain(later.flat_map(|(_, records)| records.values()))
    }

    /// Returns a view with only the records of this type, so that it keeps no others in memory.
    pub fn only<T: Stored>(&self) -> View {
        let kind = T::KIND as u32;
        let kinds = self.0.kinds.get(&kind).map(|records| (kind, records.clone())).into_iter().collect();
        let by_node = self.0.by_node.clone().into_iter().filter(|((_, indexed), _)| *indexed == kind).collect();
        View(Arc::new(Contents { kinds, by_node, ..Contents::default() }))
    }

    /// Returns whether both views share their records of this type in memory, which implies that the records are equal.
    /// The records may also be equal if this returns `false`.
    pub fn shares<T: Stored>(&self, other: &View) -> bool {
        match (self.0.kinds.get(&(T::KIND as u32)), other.0.kinds.get(&(T::KIND as u32))) {
            (Some(current), Some(other_records)) => current.ptr_eq(other_records),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// Returns the total size of all record keys and bodies in bytes.
    pub fn record_bytes(&self) -> u64 {
        self.0.record_bytes
    }

    /// Returns the cluster record, which exists once the cluster is initialized.
    pub fn cluster(&self) -> Option<&ClusterMeta> {
        // Key of the only record of its kind.
        self.get("cluster")
    }

    /// Returns the spec of a deployment's active revision.
    pub fn active_spec(&self, deployment: &DeploymentName) -> Option<&DeploymentSpec> {
        self.spec(deployment, self.get::<Deployment>(deployment.as_str())?.active_revision)
    }

    /// Returns the spec of a stored revision.
    pub fn spec(&self, deployment: &DeploymentName, revision: u64) -> Option<&DeploymentSpec> {
        Some(&self.get::<DeploymentRevision>(&DeploymentRevision::key_of(deployment, revision))?.spec)
    }

    /// Returns the records of a type whose keys start with `<deployment>/`: revisions, rollouts or jobs.
    pub fn of_deployment<'a, T: Stored + 'a>(
        &'a self,
        deployment: &DeploymentName,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.list_under(deployment.as_str())
    }

    /// Returns the copies of the volume with this Docker name. A volume is local to one node, so each node has its own
    /// copy.
    pub fn copies_of<'a>(&'a self, volume: &str) -> impl Iterator<Item = &'a VolumeCopy> + use<'a> {
        self.list_under(volume)
    }

    /// Returns a record of the anonymous volume or writable file mount with this name, on any node. Returns `None` for
    /// a named volume.
    pub fn anonymous_copy(&self, volume: &str) -> Option<&VolumeCopy> {
        self.copies_of(volume).filter(|copy| copy.owner().is_some()).min_by_key(|copy| copy.is_superseded())
    }

    /// Returns whether a service of a spec mounts the volume or host path with this name, or would use it as an
    /// anonymous volume or a writable file mount.
    pub fn has_data_in(
        &self,
        spec: &jaco_types::DeploymentSpec,
        service: &jaco_types::ServiceName,
        volume: &str,
    ) -> bool {
        if let Some(copy) = self.anonymous_copy(volume) {
            return copy.belongs_to_service(spec, service);
        }
        let Some(current) = spec.services.get(service) else { return false };
        let matches_volume = |(path, _): (&str, bool)| {
            let is_replica_path = |copy: &VolumeCopy| {
                let mut replica_indexes = copy.writers.iter().map(|writer| writer.number);
                replica_indexes.any(|replica_index| {
                    self.expand_on_node(copy.node, path, spec, (service, replica_index)) == copy.source
                })
            };
            VolumeCopy::name_of_host_path(path) == volume || self.copies_of(volume).any(is_replica_path)
        };
        spec.mounts_volume(current, volume)
            || (volume.starts_with(VolumeCopy::HOST_PATH_PREFIX) && current.data_paths().any(matches_volume))
    }

    /// Returns the hostname of a member or of a removed node.
    pub fn hostname(&self, node: NodeId) -> Option<&jaco_types::Hostname> {
        let key = node.to_string();
        let member = self.get::<Node>(&key).map(|node| &node.hostname);
        member.or_else(|| Some(&self.get::<jaco_types::Tombstone>(&key)?.hostname))
    }

    /// Returns when a node was last declared down, if the audit log still has that event.
    pub fn last_down_ms(&self, hostname: &str) -> Option<u64> {
        let is_down_event = |record: &&AuditRecord| {
            record.event == "node_down" && record.payload.get("hostname").is_some_and(|name| name == hostname)
        };
        self.audit().rfind(is_down_event).map(|record| record.time_ms)
    }

    /// Returns the hosts that went down or were evicted three times within ten minutes, each with the time of the third
    /// outage.
    pub fn flapping_hosts(&self, now_ms: u64) -> BTreeMap<&str, u64> {
        let recent = self.audit().rev().take_while(|record| now_ms.abs_diff(record.time_ms) < FLAP_WINDOW_MS);
        let mut outages: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for record in recent.filter(|record| ["node_down", "node_evicted"].contains(&record.event.as_str())) {
            outages.entry(record.payload.get("hostname").map_or("", String::as_str)).or_default().push(record.time_ms);
        }
        outages
            .into_iter()
            .filter_map(|(host, times)| Some((host, *times.iter().nth_back(FLAP_THRESHOLD - 1)?)))
            .collect()
    }

    /// Expands the placeholders in a path or volume name, for the replica with this service and replica index on a
    /// node.
    pub fn expand_on_node(
        &self,
        node: NodeId,
        text: &str,
        spec: &DeploymentSpec,
        (service, replica_index): (&jaco_types::ServiceName, u32),
    ) -> String {
        let index = jaco_types::ReplicaIndex::Index(replica_index);
        let host = self.hostname(node).map_or("", jaco_types::Hostname::as_str);
        Placeholder::expand(text, |placeholder| placeholder.value_in_name(&spec.name, service, &index, host))
    }

    /// Returns the records of a host path. If it has placeholders, returns those of all paths that it may expand to.
    pub fn copies_of_path(&self, path: &str) -> Vec<&VolumeCopy> {
        if !Placeholder::is_in(path) {
            return self.copies_of(&VolumeCopy::name_of_host_path(path)).collect();
        }
        let all = self.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX);
        all.filter(|copy| copy.is_host_path() && Placeholder::may_expand_to(path, &copy.source)).collect()
    }

    /// Returns the spec of a service that wrote to a volume copy, if the service still mounts that volume in its active
    /// revision.
    pub fn current_writer(&self, writer: &jaco_types::Writer, copy: &VolumeCopy) -> Option<&jaco_types::ServiceSpec> {
        let spec = self.active_spec(&writer.deployment)?;
        let service = spec.services.get(&writer.service)?;
        self.has_data_in(spec, &writer.service, &copy.volume).then_some(service)
    }

    /// Returns the copy of a volume on a node.
    pub fn copy_on(&self, volume: &str, node: NodeId) -> Option<&VolumeCopy> {
        self.get(&VolumeCopy::key_of(volume, node))
    }

    /// Returns the replication record of the volume with this Docker name, unless replication has ended.
    pub fn replicated(&self, volume: &str) -> Option<&ReplicatedVolume> {
        let mut records = self.list::<ReplicatedVolume>();
        records.find(|record| record.volume == volume && record.phase != ReplicationPhase::Removed)
    }

    /// Returns the only node on which containers can use a volume, if its data is replicated.
    pub fn primary_of(&self, volume: &str) -> Option<NodeId> {
        self.replicated(volume).filter(|record| record.holds_data()).map(|record| record.pair.primary.node)
    }

    /// Whether connections to a node's containers should be reset. A standby takes over long before the node is marked
    /// as down.
    pub fn is_abandoned(&self, status: &NodeStatus) -> bool {
        let is_left_behind = |record: &ReplicatedVolume| {
            record.holds_data() && record.pair.standby.node == status.id && record.pair.state == PairState::Alone
        };
        status.is_down_or_evicted() || (status.is_unresponsive() && self.list().any(is_left_behind))
    }

    /// Returns whether another copy has superseded the one on this node.
    pub fn is_superseded(&self, volume: &str, node: NodeId) -> bool {
        self.copy_on(volume, node).is_some_and(|copy| copy.is_superseded())
    }

    /// Returns whether a service would be the first to use a host path on this node. Use on a removed node counts as
    /// earlier use, because after a cluster restore the removed node may be this same machine.
    pub fn is_first_use(&self, path: &str, service: &jaco_types::ServiceSpec, node: NodeId) -> bool {
        let member = |node: NodeId| self.get::<Node>(&node.to_string());
        let is_earlier_use = |copy: &VolumeCopy| {
            let tombstone = self.get::<jaco_types::Tombstone>(&copy.node.to_string());
            // A global service has a separate path on each host.
            let is_on_other_host = service.placement == jaco_types::Placement::Global
                && tombstone
                    .zip(member(node))
                    .is_some_and(|(tombstone, current)| tombstone.hostname != current.hostname);
            copy.is_written && (copy.node == node || (member(copy.node).is_none() && !is_on_other_host))
        };
        self.records_volumes() && !self.copies_of(&VolumeCopy::name_of_host_path(path)).any(is_earlier_use)
    }

    /// Whether a node is down or was removed, in which case its last reports are stale.
    pub fn is_lost(&self, node: NodeId) -> bool {
        let key = node.to_string();
        self.get::<Node>(&key).is_none()
            || self.get::<NodeStatus>(&key).is_some_and(|status| status.state == NodeState::Down)
    }

    /// Returns whether a node was restored from a snapshot, and its stateful replicas are waiting for an operator to
    /// accept the data.
    pub fn awaits_data_acceptance(&self, node: NodeId) -> bool {
        self.get::<jaco_types::NodeMark>(&node.to_string()).is_some_and(|record| record.data_waits)
    }

    /// Returns whether the cluster's feature level is high enough to store `VolumeCopy` records.
    pub fn records_volumes(&self) -> bool {
        self.cluster().is_some_and(ClusterMeta::records_volumes)
    }

    pub(crate) fn list_under<'a, T: Stored + 'a>(&'a self, name: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
        // `0` is the character after `/`.
        let keys = Arc::<str>::from(format!("{name}/"))..Arc::from(format!("{name}0"));
        self.0
            .kinds
            .get(&(T::KIND as u32))
            .map(|records| records.range(keys))
            .into_iter()
            .flatten()
            .filter_map(|(_, record)| record.entity())
    }

    /// Returns the jobs of a deployment. Those of an aborted revision remain until the next change, so that their logs
    /// can be read. A job of any revision remains while its `pre_deploy` run is active.
    pub fn jobs_of(&self, deployment: &Deployment) -> BTreeMap<&ServiceName, &JobSpec> {
        let aborted = deployment.outcomes.last_abort.as_ref().map(|rollout| rollout.target_revision);
        let specs = aborted
            .into_iter()
            .chain([deployment.active_revision])
            .filter_map(|revision| self.spec(&deployment.name, revision));
        let migrating = self.of_deployment::<Job>(&deployment.name).filter_map(|job| {
            self.spec(&job.deployment, job.running_migration()?.revision)?.services.get_key_value(&job.name)
        });
        migrating
            .chain(specs.flat_map(|spec| &spec.services))
            .filter_map(|(name, service)| Some((name, service.job.as_ref()?)))
            .collect()
    }

    /// Returns the desired replicas of a deployment, including standby replicas, job runs and the old copies of moving
    /// replicas.
    pub fn replicas_of<'a>(&'a self, deployment: &'a DeploymentName) -> impl Iterator<Item = &'a ReplicaDesired> {
        self.list_prefix::<ReplicaDesired>(deployment.as_str()).filter(move |replica| replica.deployment == *deployment)
    }

    /// Returns the domain at which the ingress serves the dashboard.
    pub fn dashboard_domain(&self) -> Option<&Domain> {
        self.get::<DashboardSite>(CLUSTER_KEY)?.domain.as_ref()
    }

    /// Returns the domains that need a certificate, each with its TLS mode.
    pub fn certificate_domains(&self) -> BTreeMap<&Domain, RouteTls> {
        let route_domains = self.list::<Route>().map(|route| (&route.domain, route.tls));
        let dashboard_domain =
            self.get::<DashboardSite>(CLUSTER_KEY).and_then(|site| Some((site.domain.as_ref()?, site.tls)));
        route_domains.chain(dashboard_domain).filter(|(_, tls)| tls.needs_certificate()).collect()
    }

    /// Returns the custom certificate that serves a domain: the most recently added one that covers the domain. Returns
    /// `None` if there is none, or if a managed certificate replaced the custom one shortly before it expired.
    pub fn custom_certificate(&self, domain: &Domain) -> Option<&CustomCertificate> {
        let covering =
            self.list::<CustomCertificate>().filter(|custom| custom.domains.iter().any(|name| name.covers(domain)));
        let custom = covering.max_by_key(|custom| custom.issued.stored_at_ms)?;
        let managed =
            self.get::<jaco_types::ManagedCertificate>(domain.as_str()).and_then(|record| record.issued.as_ref());
        let is_replaced = managed.is_some_and(|managed| {
            managed.stored_at_ms > custom.issued.stored_at_ms && managed.not_after_ms > custom.issued.not_after_ms
        });
        (!is_replaced).then_some(custom)
    }

    /// Returns the cluster's incarnation ID, which changes with each restore or recovery. Returns 0 before the cluster
    /// is initialized.
    pub fn incarnation(&self) -> u64 {
        self.cluster().map_or(0, |cluster| cluster.incarnation)
    }

    /// Returns the original commit of this request, if it is still retained. A retry receives the reply of that commit.
    pub fn commit_of(&self, request: &RequestId) -> Option<Commit> {
        self.0.requests.find(&request.token)
    }

    /// Returns the audit log, oldest first. It holds at most 10,000 events.
    pub fn audit(&self) -> impl DoubleEndedIterator<Item = &AuditRecord> {
        self.0.audit.iter().map(|record| &**record)
    }

    /// Returns the audit events of the transactions after this log index, oldest first.
    pub fn audit_after(&self, index: u64) -> impl Iterator<Item = &AuditRecord> {
        self.0.audit.after(index).map(|record| &**record)
    }

    /// Returns the changes that turn `older` into this view, ordered by kind number and key. A reader that receives a
    /// new snapshot uses this to find deleted records. Where the two views share memory, the cost depends only on the
    /// number of differences.
    pub fn changes_since(&self, older: &View) -> Vec<Change> {
        let mut changes = Vec::new();
        let empty = Records::default();
        for difference in older.0.kinds.diff(&self.0.kinds) {
            let (kind, before, after) = match difference {
                DiffItem::Add(kind, after) => (*kind, &empty, after),
                DiffItem::Remove(kind, before) => (*kind, before, &empty),
                DiffItem::Update { old: (kind, before), new: (_, after) } => (*kind, before, after),
            };
            changes.extend(before.diff(after).map(|difference| record_change(kind, &difference)));
        }
        changes
    }
}

fn record_change(kind: u32, difference: &DiffItem<'_, '_, Arc<str>, Arc<Record>>) -> Change {
    match *difference {
        DiffItem::Add(key, after) => Change { kind, key: key.clone(), before: None, after: Some(after.clone()) },
        DiffItem::Remove(key, before) => Change { kind, key: key.clone(), before: Some(before.clone()), after: None },
        DiffItem::Update { old: (key, before), new: (_, after) } => {
            Change { kind, key: key.clone(), before: Some(before.clone()), after: Some(after.clone()) }
        }
    }
}
