//! Plans one deployment: its services, its status and its old revisions, and writes the transactions for that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Deployment, DeploymentName, DeploymentRevision, DeploymentSpec, ErrorCode, ExclusiveSlot, NodeId,
    NodeSchedulability, NodeState, NodeStatus, ReplicaDesired, ReplicaId, ReplicaObserved, RevisionCounter,
    ServiceName,
};

use crate::affinity::SharedNodes;
use crate::cluster::Cluster;
use crate::data::{self, DataNodes, ReplicaData};
use crate::dependencies;
use crate::facts::{Facts, Need};
use crate::service::{ServiceInput, plan_service};
use crate::service_plan::{Change, ServicePlan};
use crate::status::{self, Judgement};

/// The newest revisions of a deployment, which are kept whether or not anything refers to them.
const REVISIONS_KEPT: usize = 10;

/// Maximum number of changes in one transaction, by weight. A replica's record and checks stay below 2 KiB even with the longest
/// names, so this many stay well within the store's limit of 1 MiB.
const CHANGES_PER_TRANSACTION: usize = 400;

/// Weight of a change that also writes the replica's old copy and its observation.
const WEIGHT_OF_A_MOVE: usize = 5;

/// The input that all deployments of a pass share.
pub(crate) struct Pass<'a> {
    pub(crate) view: &'a View,
    pub(crate) term: u64,
    pub(crate) facts: &'a Facts,
}

/// The result for one deployment.
pub(crate) struct Planned {
    pub(crate) transactions: Vec<Transaction>,
    /// Something is left to do that a change of another deployment or node may make possible.
    pub(crate) open: bool,
    pub(crate) again_at: Option<Duration>,
}

/// Plans one deployment. `existing` are its desired replicas in the view.
pub(crate) fn plan_deployment<'a>(
    pass: &Pass<'a>,
    cluster: &mut Cluster<'a>,
    deployment: &'a Deployment,
    existing: &[&'a ReplicaDesired],
) -> Planned {
    let Pass { view, term, .. } = *pass;
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    let mut draft =
        Draft { view, term, deployment, changes: Vec::new(), dropped_revisions: Vec::new(), data_nodes: None };
    let (mut open, mut again_at) = (false, None);
    let judgement = match view.get::<DeploymentRevision>(&key) {
        // The revision is lost, or this version cannot read it: leave the running replicas alone.
        None => status::pending(ErrorCode::RevisionNotFound.as_str()),
        Some(revision) => {
            let services = plan_services(pass, cluster, deployment, &revision.spec, existing, &mut draft.changes);
            let in_use = services.values().flat_map(|plan| &plan.replicas).map(|replica| replica.record.revision);
            let in_use: BTreeSet<u64> = in_use.chain(existing.iter().map(|record| record.revision)).collect();
            draft.dropped_revisions = expired_revisions(view, deployment, &in_use);
            draft.data_nodes = view
                .get::<RevisionCounter>(deployment.name.as_str())
                .and_then(|counter| data::changed_nodes(counter, &revision.spec, &services));
            let judgement = status::judge(&services);
            for plan in services.into_values() {
                open |= plan.uneven;
                again_at = [again_at, plan.again_at].into_iter().flatten().min();
                draft.changes.extend(plan.changes);
            }
            judgement
        }
    };
    Planned { transactions: draft.transactions(judgement), open, again_at }
}

fn plan_services<'a>(
    pass: &Pass<'a>,
    cluster: &mut Cluster<'a>,
    deployment: &'a Deployment,
    spec: &'a DeploymentSpec,
    existing: &[&'a ReplicaDesired],
    removed: &mut Vec<Change>,
) -> BTreeMap<&'a ServiceName, ServicePlan<'a>> {
    let mut by_service: BTreeMap<&ServiceName, Vec<&'a ReplicaDesired>> = BTreeMap::new();
    for record in existing {
        if spec.services.contains_key(&record.service) {
            by_service.entry(&record.service).or_default().push(record);
        } else {
            removed.push(Change::Delete { id: record.id.clone() });
            cluster.remove_load(record.node, Need::of_replica(pass.view, record));
        }
    }
    let all_companions: BTreeSet<ServiceName> = spec.services.values().flat_map(dependencies::companions).collect();
    let counter = pass.view.get::<RevisionCounter>(deployment.name.as_str());
    let mut data: BTreeMap<&ServiceName, BTreeMap<u32, ReplicaData>> = BTreeMap::new();
    for (name, service) in &spec.services {
        let existing = by_service.get(name).map_or(&[][..], Vec::as_slice);
        data.insert(name, data::nodes_of(pass.view, counter, (spec, name, service), cluster, existing));
    }
    data::bind_companions(spec, &mut data);
    let mut excluded = spec
        .services
        .iter()
        .map(|(name, service)| (name, crate::admission::excluded(pass.view, cluster, spec, service)))
        .collect();
    SharedNodes::share_exclusions(spec, cluster, &mut excluded);
    let shared_nodes =
        SharedNodes::choose(spec, cluster, existing, &data::without_replica(spec, &data, existing), &excluded);
    let mut planned = BTreeMap::new();
    for name in dependencies::planning_order(spec) {
        let Some(service) = spec.services.get(name) else { continue };
        let companions = dependencies::companions(service);
        let input = ServiceInput {
            view: pass.view,
            facts: pass.facts,
            deployment,
            name,
            spec: service,
            unmet: dependencies::unmet(spec, service, &planned),
            companions: companions.iter().filter_map(|companion| planned.get(companion)).collect(),
            is_companion: all_companions.contains(name),
            shared_node: shared_nodes.of(name),
            excluded: excluded.remove(name).unwrap_or_default(),
            data: data.remove(name).unwrap_or_default(),
            services: &spec.services,
        };
        let plan = plan_service(&input, cluster, by_service.get(name).map_or(&[], Vec::as_slice));
        drop(input);
        planned.insert(name, plan);
    }
    planned
}

/// The revisions that can go: all but the newest, those that a replica runs, and the one that a rollback without a
/// number goes to.
fn expired_revisions(view: &View, deployment: &Deployment, in_use: &BTreeSet<u64>) -> Vec<u64> {
    let prefix = format!("{}/", deployment.name);
    let numbers: Vec<u64> = view.list_prefix::<DeploymentRevision>(&prefix).map(|revision| revision.revision).collect();
    let old = numbers.len().saturating_sub(REVISIONS_KEPT);
    let is_needed = |number: &u64| {
        *number == deployment.active_revision
            || Some(*number) == deployment.previous_revision
            || in_use.contains(number)
    };
    numbers.into_iter().take(old).filter(|number| !is_needed(number)).collect()
}

/// Everything to be written for a deployment, before it is split into transactions.
struct Draft<'a> {
    view: &'a View,
    term: u64,
    deployment: &'a Deployment,
    changes: Vec<Change>,
    dropped_revisions: Vec<u64>,
    /// The nodes of the deployment's data, when these have changed.
    data_nodes: Option<DataNodes>,
}

impl Draft<'_> {
    fn transactions(mut self, judgement: Judgement) -> Vec<Transaction> {
        let data_nodes = self.data_nodes.take();
        let mut transactions: Vec<Transaction> =
            chunks(&self.changes).into_iter().map(|changes| self.change_replicas(changes)).collect();
        if let Some(data_nodes) = data_nodes {
            if transactions.is_empty() {
                transactions.push(self.begin());
            }
            // In the first transaction: a replica that gives up its data must not be deleted before that is stored.
            // Otherwise the next pass could create it beside its old data again.
            self.remember(transactions.first_mut(), data_nodes);
        }
        let fits = transactions.len() <= 1;
        let (status, status_details) = judgement;
        let status_changed = (self.deployment.status, &self.deployment.status_details) != (status, &status_details);
        // After several transactions the next pass writes the status, because one of them may be refused.
        let write_status = status_changed && fits;
        if write_status || !self.dropped_revisions.is_empty() {
            if transactions.is_empty() {
                transactions.push(self.begin());
            }
            let Some(last) = transactions.last_mut() else { return transactions };
            for revision in &self.dropped_revisions {
                last.delete::<DeploymentRevision>(DeploymentRevision::key_of(&self.deployment.name, *revision));
            }
            if write_status {
                last.put(Deployment { status, status_details, ..self.deployment.clone() });
            }
        }
        transactions
    }

    fn remember(&self, transaction: Option<&mut Transaction>, data_nodes: DataNodes) {
        let name = self.deployment.name.as_str();
        if let (Some(transaction), Some(counter)) = (transaction, self.view.get::<RevisionCounter>(name)) {
            transaction.check_unchanged::<RevisionCounter>(name, self.view.version::<RevisionCounter>(name));
            transaction.put(RevisionCounter { data_nodes, ..counter.clone() });
        }
    }

    /// A transaction without writes, which is refused when another leader leads or the deployment has changed.
    fn begin(&self) -> Transaction {
        let mut transaction = Transaction::new(Actor::System);
        let name = self.deployment.name.as_str();
        transaction.check_term(self.term);
        transaction.check_unchanged::<Deployment>(name, self.view.version::<Deployment>(name));
        transaction
    }

    /// Stores the old copy of a moving replica under its own id. The observation goes with it, so that routing never
    /// loses its address.
    fn store_old_copy(&self, transaction: &mut Transaction, id: &ReplicaId, old_copy: &ReplicaDesired) {
        check_replica(transaction, self.view, &old_copy.id);
        transaction.put(old_copy.clone());
        if let Some(observed) =
            crate::service::observed(self.view, &ReplicaDesired { id: id.clone(), ..old_copy.clone() })
        {
            let version = self.view.version::<ReplicaObserved>(id.as_str());
            transaction.check_unchanged::<ReplicaObserved>(id.as_str(), version);
            transaction.put(ReplicaObserved { id: old_copy.id.clone(), ..observed.clone() });
            transaction.delete::<ReplicaObserved>(id.as_str());
        }
    }

    /// Writes an audit event when a replica moves because its node is down or was removed.
    fn audit_rescheduling(&self, transaction: &mut Transaction, record: &ReplicaDesired) {
        let Some(before) = self.view.get::<ReplicaDesired>(record.id.as_str()) else { return };
        let status = self.view.get::<NodeStatus>(&before.node.to_string());
        let reason = match status.map(|status| status.state) {
            Some(NodeState::Down) => "node_down",
            None => "node_removed",
            Some(
                NodeState::Joining
                | NodeState::Ready
                | NodeState::IsolationUnavailable
                | NodeState::DrainTimeout
                | NodeState::Draining
                | NodeState::Unreachable,
            ) => return,
        };
        if before.node == record.node {
            return;
        }
        transaction.audit(
            "replica_rescheduled",
            [
                ("replica_id", record.id.to_string()),
                ("deployment", record.deployment.to_string()),
                ("service", record.service.to_string()),
                ("src", before.hostname.to_string()),
                ("dst", record.hostname.to_string()),
                ("reason", reason.to_owned()),
            ],
        );
    }

    fn change_replicas(&self, changes: &[Change]) -> Transaction {
        let mut transaction = self.begin();
        let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
        for change in changes {
            let id = match change {
                Change::Put(put) => {
                    nodes.extend(put.placed);
                    if let Some(old_copy) = &put.old_copy {
                        self.store_old_copy(&mut transaction, &put.record.id, old_copy);
                    }
                    if let Some(slot) = &put.slot {
                        let key = slot.replica.as_str();
                        transaction.check_unchanged::<ExclusiveSlot>(key, self.view.version::<ExclusiveSlot>(key));
                        transaction.put(slot.clone());
                    }
                    self.audit_rescheduling(&mut transaction, &put.record);
                    transaction.put(put.record.clone());
                    &put.record.id
                }
                Change::Delete { id } => {
                    transaction.delete::<ReplicaDesired>(id.as_str());
                    id
                }
            };
            check_replica(&mut transaction, self.view, id);
        }
        for node in nodes {
            let key = node.to_string();
            let version = self.view.version::<NodeSchedulability>(&key);
            transaction.check_unchanged::<NodeSchedulability>(key, version);
        }
        transaction
    }
}

/// Splits the changes into pieces that each fit into one transaction.
fn chunks(changes: &[Change]) -> Vec<&[Change]> {
    let weight_of = |change: &Change| match change {
        Change::Put(put) if put.old_copy.is_some() => WEIGHT_OF_A_MOVE,
        Change::Put(_) | Change::Delete { .. } => 1,
    };
    let (mut chunks, mut rest, mut weight) = (Vec::new(), changes, 0);
    let mut end = 0;
    for change in changes {
        if weight + weight_of(change) > CHANGES_PER_TRANSACTION {
            let (chunk, after) = rest.split_at(end);
            chunks.push(chunk);
            (rest, end, weight) = (after, 0, 0);
        }
        end += 1;
        weight += weight_of(change);
    }
    if !rest.is_empty() {
        chunks.push(rest);
    }
    chunks
}

fn check_replica(transaction: &mut Transaction, view: &View, id: &ReplicaId) {
    transaction.check_unchanged::<ReplicaDesired>(id.as_str(), view.version::<ReplicaDesired>(id.as_str()));
}

/// Removes the desired replicas of a deployment that does not exist any more.
pub(crate) fn remove_orphans(
    view: &View,
    term: u64,
    deployment: &DeploymentName,
    replicas: &[&ReplicaDesired],
) -> Planned {
    let chunks = replicas.chunks(CHANGES_PER_TRANSACTION);
    let transactions = chunks
        .map(|replicas| {
            let mut transaction = Transaction::new(Actor::System);
            transaction.check_term(term).check_absent::<Deployment>(deployment.as_str());
            for replica in replicas {
                check_replica(&mut transaction, view, &replica.id);
                transaction.delete::<ReplicaDesired>(replica.id.as_str());
            }
            transaction
        })
        .collect();
    Planned { transactions, open: false, again_at: None }
}
