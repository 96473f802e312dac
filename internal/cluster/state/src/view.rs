//! Reads the store: a view shows everything in it at one log index, and never changes.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use jaco_types::{
    CLUSTER_KEY, ClusterMeta, CustomCertificate, DashboardSite, Deployment, DeploymentName, DeploymentRevision,
    DeploymentSpec, Domain, Job, JobSpec, Node, NodeId, NodeState, NodeStatus, Placeholder, ReplicaDesired, Route,
    RouteTls, ServiceName, Stored, VolumeCopy,
};

use crate::audit::{AuditLog, AuditRecord};
use crate::record::{Change, Record};
use crate::request::RequestTable;
use crate::transaction::{Commit, RequestId};

const FLAP_COUNT: usize = 3;
/// The time for which an outage counts in [`View::flapping_hosts`].
pub const FLAP_WINDOW_MS: u64 = 10 * 60_000;

pub(crate) type Records = OrdMap<Arc<str>, Arc<Record>>;

/// The whole state. Its maps are persistent: a clone shares everything with the original.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contents {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) now_ms: u64,
    /// Kind number to records. A kind without records has no map.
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

    /// The same for a record that another view has too.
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

    /// Takes a record out of the fields that are computed from `kinds`.
    fn remove_derived(&mut self, record: &Record) {
        self.record_bytes -= record.size();
        if let Some(node) = record.assigned_node() {
            remove_from(&mut self.by_node, &(node, record.kind), &record.key);
        }
    }
}

/// Removes a record from its group, and the group with its last record.
fn remove_from<G: Ord + Clone>(groups: &mut OrdMap<G, Records>, group: &G, key: &str) -> Option<Arc<Record>> {
    let records = groups.get_mut(group)?;
    let removed = records.remove(key);
    if records.is_empty() {
        groups.remove(group);
    }
    removed
}

/// An immutable view of everything at one log index. Cloning it only copies a reference.
#[derive(Debug, Clone, Default)]
pub struct View(pub(crate) Arc<Contents>);

impl View {
    /// The view of a store that has applied nothing.
    pub fn empty() -> Self {
        View::default()
    }

    /// Log index of the last applied entry, 0 when there is none.
    pub fn index(&self) -> u64 {
        self.0.index
    }

    /// Term of that entry.
    pub fn term(&self) -> u64 {
        self.0.term
    }

    /// Cluster time of the newest entry, milliseconds since the Unix epoch. It never goes back.
    pub fn now_ms(&self) -> u64 {
        self.0.now_ms
    }

    /// The record of this type with this key.
    pub fn get<T: Stored>(&self, key: &str) -> Option<&T> {
        self.record(T::KIND as u32, key).and_then(|record| record.entity())
    }

    /// Version of the record of this type with this key, even if this version of the program cannot read its body.
    pub fn version<T: Stored>(&self, key: &str) -> Option<u64> {
        self.record(T::KIND as u32, key).map(|record| record.version)
    }

    /// The record with its bytes and version.
    pub fn record(&self, kind: u32, key: &str) -> Option<&Arc<Record>> {
        self.0.kinds.get(&kind)?.get(key)
    }

    /// All records of this type, in the order of their keys.
    pub fn list<'a, T: Stored + 'a>(&'a self) -> impl Iterator<Item = &'a T> {
        self.0
            .kinds
            .get(&(T::KIND as u32))
            .into_iter()
            .flat_map(|records| records.values())
            .filter_map(|record| record.entity())
    }

    /// The records of this type whose key begins with `prefix`, in the order of their keys.
    pub fn list_prefix<'a, T: Stored + 'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a T> {
        self.0
            .kinds
            .get(&(T::KIND as u32))
            .into_iter()
            .flat_map(move |records| records.range::<_, str>((Bound::Included(prefix), Bound::Unbounded)))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .filter_map(|(_, record)| record.entity())
    }

    /// The records of this type that are [assigned](jaco_types::Entity::assigned_node) to a node, in the order of their keys.
    /// The cost does not grow with the records of other nodes.
    pub fn on_node<'a, T: Stored + 'a>(&'a self, node: NodeId) -> impl Iterator<Item = &'a T> {
        let records = self.0.by_node.get(&(node, T::KIND as u32));
        records.into_iter().flat_map(Records::values).filter_map(|record| record.entity())
    }

    /// Number of records of this type.
    pub fn count<T: Stored>(&self) -> usize {
        self.0.kinds.get(&(T::KIND as u32)).map_or(0, OrdMap::len)
    }

    /// Every record, in the order of kind numbers and keys.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.0.kinds.values().flat_map(|records| records.values())
    }

    /// The records from this kind and key on, in the same order: for a reader that stopped there and goes on.
    pub fn records_from<'a>(&'a self, kind: u32, key: &'a str) -> impl Iterator<Item = &'a Arc<Record>> {
        let rest = self.0.kinds.get(&kind).into_iter();
        let rest = rest.flat_map(move |records| records.range::<_, str>((Bound::Included(key), Bound::Unbounded)));
        let later = self.0.kinds.range((Bound::Excluded(kind), Bound::Unbounded));
        rest.map(|(_, record)| record).chain(later.flat_map(|(_, records)| records.values()))
    }

    /// A view that has only the records of this type, and so keeps no others in memory.
    pub fn only<T: Stored>(&self) -> View {
        let kind = T::KIND as u32;
        let kinds = self.0.kinds.get(&kind).map(|records| (kind, records.clone())).into_iter().collect();
        let by_node = self.0.by_node.clone().into_iter().filter(|((_, indexed), _)| *indexed == kind).collect();
        View(Arc::new(Contents { kinds, by_node, ..Contents::default() }))
    }

    /// Whether both views share their records of this type in memory, so that they are equal. After `false` they may still be equal.
    pub fn shares<T: Stored>(&self, other: &View) -> bool {
        match (self.0.kinds.get(&(T::KIND as u32)), other.0.kinds.get(&(T::KIND as u32))) {
            (Some(own), Some(theirs)) => own.ptr_eq(theirs),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// Bytes of the keys and bodies of all records.
    pub fn record_bytes(&self) -> u64 {
        self.0.record_bytes
    }

    /// The record whose presence means that the cluster is initialised.
    pub fn cluster(&self) -> Option<&ClusterMeta> {
        // Key of the only record of its kind.
        self.get("cluster")
    }

    /// The spec of a deployment's active revision.
    pub fn active_spec(&self, deployment: &DeploymentName) -> Option<&DeploymentSpec> {
        self.spec(deployment, self.get::<Deployment>(deployment.as_str())?.active_revision)
    }

    /// The spec of a stored revision.
    pub fn spec(&self, deployment: &DeploymentName, revision: u64) -> Option<&DeploymentSpec> {
        Some(&self.get::<DeploymentRevision>(&DeploymentRevision::key_of(deployment, revision))?.spec)
    }

    /// The records of a type whose keys begin with `<deployment>/`: revisions, rollouts or jobs.
    pub fn of_deployment<'a, T: Stored + 'a>(
        &'a self,
        deployment: &DeploymentName,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.below(deployment.as_str())
    }

    /// The copies of the volume with this name in the engine.
    pub fn copies_of<'a>(&'a self, volume: &str) -> impl Iterator<Item = &'a VolumeCopy> + use<'a> {
        self.below(volume)
    }

    /// A record of the anonymous volume or the file with this name, on any node. `None` for a named volume.
    pub fn unnamed_copy(&self, volume: &str) -> Option<&VolumeCopy> {
        self.copies_of(volume).filter(|copy| copy.owner().is_some()).min_by_key(|copy| copy.is_superseded())
    }

    /// Whether a service of a spec mounts the volume or the path with this name, or would take it as an anonymous volume or a file.
    pub fn has_data_in(
        &self,
        spec: &jaco_types::DeploymentSpec,
        service: &jaco_types::ServiceName,
        volume: &str,
    ) -> bool {
        if let Some(copy) = self.unnamed_copy(volume) {
            return copy.is_for(spec, service);
        }
        let Some(own) = spec.services.get(service) else { return false };
        let binds_it = |(path, _): (&str, bool)| {
            let is_of_replica = |copy: &VolumeCopy| {
                let mut numbers = copy.writers.iter().map(|writer| writer.number);
                numbers.any(|number| self.filled_on(copy.node, path, spec, (service, number)) == copy.source)
            };
            VolumeCopy::name_of_host_path(path) == volume || self.copies_of(volume).any(is_of_replica)
        };
        spec.mounts_volume(own, volume)
            || (volume.starts_with(VolumeCopy::HOST_PATH_PREFIX) && own.data_paths().any(binds_it))
    }

    /// The host name of a member or of a removed node.
    pub fn hostname(&self, node: NodeId) -> Option<&jaco_types::Hostname> {
        let key = node.to_string();
        let member = self.get::<Node>(&key).map(|node| &node.hostname);
        member.or_else(|| Some(&self.get::<jaco_types::Tombstone>(&key)?.hostname))
    }

    /// When a node was last declared down, if the audit log still has that.
    pub fn last_down_ms(&self, hostname: &str) -> Option<u64> {
        let is_of_node = |record: &&AuditRecord| {
            record.event == "node_down" && record.payload.get("hostname").is_some_and(|name| name == hostname)
        };
        self.audit().rfind(is_of_node).map(|record| record.time_ms)
    }

    /// The hosts that have gone down or were evicted three times within ten minutes, each with the time of the third of these outages.
    pub fn flapping_hosts(&self, now_ms: u64) -> BTreeMap<&str, u64> {
        let recent = self.audit().rev().take_while(|record| now_ms.abs_diff(record.time_ms) < FLAP_WINDOW_MS);
        let mut outages: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for record in recent.filter(|record| ["node_down", "node_evicted"].contains(&record.event.as_str())) {
            outages.entry(record.payload.get("hostname").map_or("", String::as_str)).or_default().push(record.time_ms);
        }
        outages.into_iter().filter_map(|(host, times)| Some((host, *times.iter().nth_back(FLAP_COUNT - 1)?))).collect()
    }

    /// A path or the name of a volume, as the replica with this service and number would have it on a node.
    pub fn filled_on(
        &self,
        node: NodeId,
        text: &str,
        spec: &DeploymentSpec,
        (service, number): (&jaco_types::ServiceName, u32),
    ) -> String {
        let index = jaco_types::ReplicaIndex::Index(number);
        let host = self.hostname(node).map_or("", jaco_types::Hostname::as_str);
        Placeholder::fill(text, |placeholder| placeholder.value_in_name(&spec.name, service, &index, host))
    }

    /// The records of a path of the host. With placeholders, those of all paths that it may stand for.
    pub fn copies_of_path(&self, path: &str) -> Vec<&VolumeCopy> {
        if !Placeholder::is_in(path) {
            return self.copies_of(&VolumeCopy::name_of_host_path(path)).collect();
        }
        let all = self.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX);
        all.filter(|copy| copy.is_host_path() && Placeholder::may_become(path, &copy.source)).collect()
    }

    /// The service of a copy's writer, if its active revision still mounts that data.
    pub fn present_writer(&self, writer: &jaco_types::Writer, copy: &VolumeCopy) -> Option<&jaco_types::ServiceSpec> {
        let spec = self.active_spec(&writer.deployment)?;
        let service = spec.services.get(&writer.service)?;
        self.has_data_in(spec, &writer.service, &copy.volume).then_some(service)
    }

    /// The copy of a volume on a node.
    pub fn copy_on(&self, volume: &str, node: NodeId) -> Option<&VolumeCopy> {
        self.get(&VolumeCopy::key_of(volume, node))
    }

    /// Whether another copy has taken the place of the one on this node.
    pub fn is_superseded(&self, volume: &str, node: NodeId) -> bool {
        self.copy_on(volume, node).is_some_and(|copy| copy.is_superseded())
    }

    /// Whether it would be the first use of a path of the host if a service made it on this node. A node that is gone may have had the data,
    /// and after a restore of the cluster that may be this very machine.
    pub fn is_first_use(&self, path: &str, service: &jaco_types::ServiceSpec, node: NodeId) -> bool {
        let member = |node: NodeId| self.get::<Node>(&node.to_string());
        let is_earlier_use = |copy: &VolumeCopy| {
            let gone = self.get::<jaco_types::Tombstone>(&copy.node.to_string());
            // A global service has a path of its own on each host.
            let is_of_other_host = service.placement == jaco_types::Placement::Global
                && gone.zip(member(node)).is_some_and(|(gone, own)| gone.hostname != own.hostname);
            copy.is_written && (copy.node == node || (member(copy.node).is_none() && !is_of_other_host))
        };
        self.records_volumes() && !self.copies_of(&VolumeCopy::name_of_host_path(path)).any(is_earlier_use)
    }

    /// Whether a node is down or was removed, in which case its last reports are stale.
    pub fn is_lost(&self, node: NodeId) -> bool {
        let key = node.to_string();
        self.get::<Node>(&key).is_none()
            || self.get::<NodeStatus>(&key).is_some_and(|status| status.state == NodeState::Down)
    }

    /// Whether a node was put back to an earlier state, and its replicas with data wait for an operator.
    pub fn data_waits(&self, node: NodeId) -> bool {
        self.get::<jaco_types::NodeMark>(&node.to_string()).is_some_and(|record| record.data_waits)
    }

    /// Whether the cluster has records of the copies of volumes.
    pub fn records_volumes(&self) -> bool {
        self.cluster().is_some_and(ClusterMeta::records_volumes)
    }

    fn below<'a, T: Stored + 'a>(&'a self, name: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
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

    /// The jobs of a deployment. Those of an aborted revision stay until the next change, so that their logs can be read.
    /// A job of any revision stays while its migration runs.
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

    /// The desired replicas of a deployment, of all roles.
    pub fn replicas_of<'a>(&'a self, deployment: &'a DeploymentName) -> impl Iterator<Item = &'a ReplicaDesired> {
        self.list_prefix::<ReplicaDesired>(deployment.as_str()).filter(move |replica| replica.deployment == *deployment)
    }

    /// The domain at which the ingress serves the dashboard.
    pub fn dashboard_domain(&self) -> Option<&Domain> {
        self.get::<DashboardSite>(CLUSTER_KEY)?.domain.as_ref()
    }

    /// The domains that need a certificate, each with its mode.
    pub fn certificate_domains(&self) -> BTreeMap<&Domain, RouteTls> {
        let of_routes = self.list::<Route>().map(|route| (&route.domain, route.tls));
        let of_dashboard =
            self.get::<DashboardSite>(CLUSTER_KEY).and_then(|site| Some((site.domain.as_ref()?, site.tls)));
        of_routes.chain(of_dashboard).filter(|(_, tls)| tls.needs_certificate()).collect()
    }

    /// The custom certificate that serves a domain: of those that cover it, the one that was added last. `None` also when a
    /// managed certificate has taken over from it near its end.
    pub fn custom_certificate(&self, domain: &Domain) -> Option<&CustomCertificate> {
        let covering =
            self.list::<CustomCertificate>().filter(|custom| custom.domains.iter().any(|name| name.covers(domain)));
        let custom = covering.max_by_key(|custom| custom.issued.stored_at_ms)?;
        let managed =
            self.get::<jaco_types::ManagedCertificate>(domain.as_str()).and_then(|record| record.issued.as_ref());
        let has_taken_over = managed.is_some_and(|managed| {
            managed.stored_at_ms > custom.issued.stored_at_ms && managed.not_after_ms > custom.issued.not_after_ms
        });
        (!has_taken_over).then_some(custom)
    }

    /// Incarnation of the cluster, 0 before it is initialised.
    pub fn incarnation(&self) -> u64 {
        self.cluster().map_or(0, |cluster| cluster.incarnation)
    }

    /// The commit of this request, as long as it is remembered. A repeated request gets its answer.
    pub fn commit_of(&self, request: &RequestId) -> Option<Commit> {
        self.0.requests.find(&request.token)
    }

    /// The audit log, oldest first: at most the newest 10,000 events.
    pub fn audit(&self) -> impl DoubleEndedIterator<Item = &AuditRecord> {
        self.0.audit.iter().map(|record| &**record)
    }

    /// The audit events of transactions after this log index, oldest first.
    pub fn audit_after(&self, index: u64) -> impl Iterator<Item = &AuditRecord> {
        self.0.audit.after(index).map(|record| &**record)
    }

    /// The changes that turn `older` into this view, ordered by kind number and key. A reader that gets a new snapshot finds
    /// the deleted records this way. The cost depends on the number of differences, as far as the two views share memory.
    pub fn changes_since(&self, older: &View) -> Vec<Change> {
        let mut changes = Vec::new();
        let none = Records::default();
        for difference in older.0.kinds.diff(&self.0.kinds) {
            let (kind, before, after) = match difference {
                DiffItem::Add(kind, after) => (*kind, &none, after),
                DiffItem::Remove(kind, before) => (*kind, before, &none),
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
