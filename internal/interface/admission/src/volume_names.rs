//! Detects volumes whose names collide with another deployment's volumes once their placeholders are expanded.
//! Does no I/O.
//!
//! Claims (name reservations in the cluster state) compare names literally, so they do not detect that
//! `db-{{ .Replica.Index }}` expands to `db-0`. This module compares the names that the replicas of the active
//! revisions can get on the current nodes. As with claims, an external volume may be shared.
//!
//! A collision can still occur later, for example when a node joins. It cannot damage data, because a node never
//! creates a container on a volume that another deployment created (`act/volumes.rs` in `jaco-runtime`). Rejecting the
//! spec here saves the user from a replica that cannot start.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    ClaimKind, Deployment, DeploymentName, DeploymentSpec, ErrorCode, Hostname, Node, Placeholder, Placement,
    ReplicaIndex, ServiceName, ServiceSpec, UserError, VolumeName,
};

/// Rejects a spec that adds a volume name that another deployment uses. A name that is already in the active revision
/// is allowed: rejecting it would not separate the two deployments, and would block all other changes to both.
///
/// Errors: `name_conflict`, with the same details as a conflicting claim.
pub fn check_volume_names(view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    let shared = shared_names(view, spec);
    if shared.is_empty() {
        return Ok(());
    }
    let shared_before = view.active_spec(&spec.name).map(|active| shared_names(view, active)).unwrap_or_default();
    let Some((name, owner)) = shared.iter().find(|(name, _)| !shared_before.contains_key(*name)) else { return Ok(()) };
    let text = format!(
        "after placeholder expansion, the volume name {name:?} belongs to deployment {owner:?}; rename the volume, \
         or declare it as `external: true` to share it"
    );
    let error = UserError::new(ErrorCode::NameConflict, text);
    Err(error.with("kind", ClaimKind::VolumeName.as_str()).with("key", name).with("owner", owner))
}

/// Returns the warning for a spec that keeps a volume name that another deployment uses. Only the first name is
/// reported, because each replica may have one. The other deployment is named only if it is in `scoped_view`, the view
/// restricted to the caller's scope.
pub fn shared_name_remark(view: &View, scoped_view: &View, spec: &DeploymentSpec) -> Option<v1::Remark> {
    let (name, other) = shared_names(view, spec).pop_first()?;
    let is_in_scope = scoped_view.get::<Deployment>(other.as_str()).is_some();
    let owner = if is_in_scope { format!("deployment {other}") } else { "another deployment".to_owned() };
    let text = format!(
        "after placeholder expansion, {owner} also has a volume named {name}; on a node where one deployment has \
         created that volume, the other's replica cannot start until you rename one of the volumes"
    );
    let mut warning = UserError::new(ErrorCode::NameConflict, text);
    if is_in_scope {
        warning = warning.with("deployment", other);
    }
    Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, warning))
}

/// Returns the volume names that a spec shares with other deployments, each with one of those deployments.
fn shared_names<'a>(view: &'a View, spec: &DeploymentSpec) -> BTreeMap<String, &'a DeploymentName> {
    let others = view.list::<Deployment>().filter(|other| other.name != spec.name);
    let other_volumes =
        Vec::from_iter(others.filter_map(|other| view.active_spec(&other.name)).flat_map(ClaimedVolume::all_of));
    let mut shared = BTreeMap::new();
    for volume in ClaimedVolume::all_of(spec) {
        let similar = Vec::from_iter(other_volumes.iter().filter(|other| volume.is_similar_to(other)));
        if similar.is_empty() {
            continue;
        }
        let names = volume.names(view);
        for other in similar {
            let common = other.names(view).into_iter().filter(|name| names.contains(name));
            shared.extend(common.map(|name| (name, &other.spec.name)));
        }
    }
    shared
}

/// A volume that a deployment claims.
struct ClaimedVolume<'a> {
    spec: &'a DeploymentSpec,
    key: &'a VolumeName,
    /// The key of its claim.
    pattern: String,
}

impl<'a> ClaimedVolume<'a> {
    fn all_of(spec: &'a DeploymentSpec) -> Vec<Self> {
        let claimed = spec.volumes.iter().filter(|(_, volume)| !volume.external);
        claimed.map(|(key, _)| ClaimedVolume { spec, key, pattern: spec.volume_pattern(key) }).collect()
    }

    /// Returns whether the expanded names of the two volumes must be compared. Claims handle identical patterns, and
    /// most other patterns have different prefixes.
    fn is_similar_to(&self, other: &ClaimedVolume<'_>) -> bool {
        let has_placeholders = Placeholder::is_in(&self.pattern) || Placeholder::is_in(&other.pattern);
        if !has_placeholders || self.pattern == other.pattern {
            return false;
        }
        self.prefix().starts_with(other.prefix()) || other.prefix().starts_with(self.prefix())
    }

    /// Returns the text before the first placeholder.
    fn prefix(&self) -> &str {
        self.pattern.split_once("{{").map_or(self.pattern.as_str(), |(prefix, _)| prefix)
    }

    /// Returns the volume's Docker names.
    fn names(&self, view: &View) -> BTreeSet<String> {
        if !Placeholder::is_in(&self.pattern) {
            return BTreeSet::from([self.pattern.clone()]);
        }
        let mut names = BTreeSet::new();
        for (name, service) in &self.spec.services {
            // A job that is based on a service uses that service's volumes.
            let is_copy = service.job.as_ref().is_some_and(|job| job.copy_of.is_some());
            if !is_copy && service.container.volumes().any(|key| key == self.key) {
                names.extend(self.names_in_service(view, name, service));
            }
        }
        names
    }

    fn names_in_service(&self, view: &View, name: &ServiceName, service: &ServiceSpec) -> Vec<String> {
        let text = self.spec.engine_volume(self.key);
        let filled = |index: &ReplicaIndex, host: &str| {
            Placeholder::expand(&text, |placeholder| placeholder.value_in_name(&self.spec.name, name, index, host))
        };
        // A stopped service keeps its volumes.
        let placement = service.stopped.as_ref().map_or(&service.placement, |stopped| &stopped.placement);
        let replicas = service.stopped.as_ref().map_or(service.replicas, |stopped| stopped.replicas);
        let hosts = possible_hosts(view, service, placement);
        if *placement == Placement::Global {
            return hosts.into_iter().map(|host| filled(&ReplicaIndex::Host(host.clone()), host.as_str())).collect();
        }
        let has_host = Placeholder::find(&text).any(|(_, placeholder)| placeholder == Placeholder::Node);
        let hosts: Vec<&str> = if has_host { hosts.into_iter().map(Hostname::as_str).collect() } else { vec![""] };
        // A job or one-off container uses the first replica's volume, even if the service has no replicas.
        let replica_count = if Placeholder::varies_by_replica(&text) { replicas.max(1) } else { 1 };
        let mut names = Vec::new();
        for host in hosts {
            names.extend((0..replica_count).map(|number| filled(&ReplicaIndex::Index(number), host)));
        }
        names
    }
}

/// Returns the hosts on which a replica of the service can be scheduled.
fn possible_hosts<'a>(view: &'a View, service: &ServiceSpec, placement: &'a Placement) -> Vec<&'a Hostname> {
    match placement {
        Placement::Hosts(hosts) => hosts.iter().collect(),
        Placement::Spread | Placement::Pack | Placement::Global => {
            let allowed = view.list::<Node>().filter(|node| service.node_rules.unmet_by(node).is_none());
            allowed.map(|node| &node.hostname).collect()
        }
    }
}
