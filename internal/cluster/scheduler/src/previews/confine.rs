//! Restricts the spec of a preview (a temporary copy of a deployment), so that it shares nothing with other deployments
//! except what the original deployment's `previews` rules allow. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jaco_state::View;
use jaco_types::{
    Autoscale, BuildNetwork, Constraint, DeploymentName, DeploymentSpec, Mount, NetworkMode, NodeRole, Placement,
    PreviewMarker, PreviewRules, RestartMode, RouteTls, SecretSource, ServiceSpec, Templates, UserError, VolumeName,
    VolumeSpec, is_data_path, is_time_zone_path, node_path, split_preview_name, store_key,
};

use super::{check_level, original, routes, rules_of};
use crate::error::PreviewError;

/// Limits per preview. Each network allocates subnets from the address pool that all deployments share.
const MAX_SERVICES: usize = 32;
const MAX_NETWORKS: usize = 8;

/// Confines a spec that has a preview name. Returns a note for each setting that was removed or replaced.
///
/// Errors: `validation_failed`, `permission_denied` for a secret, `route_conflict`, `deployment_not_found`,
/// `version_incompatible`.
pub fn confine(view: &View, spec: &mut DeploymentSpec, ttl_ms: Option<u64>) -> Result<Vec<String>, UserError> {
    check_level(view)?;
    let name = spec.name.clone();
    let (original_name, label) =
        split_preview_name(name.as_str()).ok_or_else(|| PreviewError::BadName(name.clone()))?;
    let original = original(view, &DeploymentName::new(original_name)?)?;
    let rules = rules_of(original);
    spec.preview = Some(PreviewMarker { original: original.name.clone(), ttl_ms: resolve_ttl(ttl_ms, &rules)? });
    (spec.preview_rules, spec.acme_email) = (None, original.acme_email.clone());

    check_size(spec)?;
    check_builds(spec)?;
    let mut notes = Vec::new();
    if spec.remove_sandbox_templates() {
        notes.push("sandbox templates are omitted".to_owned());
    }
    if std::mem::take(&mut spec.replication).values().any(|replication| replication.copies > 1) {
        notes.push("volumes are not replicated".to_owned());
    }
    replace_secrets(spec, original, &rules)?;
    routes::assign_subdomains(view, spec, original, label, &mut notes)?;
    isolate_volumes(spec, &rules, &mut notes);
    replace_binds(spec, &rules, &mut notes)?;
    isolate_networks(spec, &rules, &mut notes);
    let url = spec.routes.first().map(|route| format!("{}://{}", route.tls.scheme(), route.domain));
    for (name, service) in &mut spec.services {
        limit_to_one_replica(service);
        if rules.node_role.is_some_and(|role| confine_to_role(service, role)) {
            notes.push(format!("the `node.role` constraint of service {name} is replaced"));
        }
        if !std::mem::take(&mut service.ports).is_empty() {
            notes.push(format!("published ports of service {name} are omitted"));
        }
        service.keep_client_address = false;
        if let Some(job) = service.job.as_mut().filter(|job| job.schedule.is_some() && !rules.schedules) {
            job.schedule = None;
            notes.push(format!("the schedule of job {name} is disabled"));
        }
        let environment = &mut service.container.environment;
        environment.insert("JACO_PREVIEW".to_owned(), label.to_owned());
        environment.extend(url.clone().map(|url| ("JACO_PREVIEW_URL".to_owned(), url)));
    }
    enable_sleep(spec, rules.sleep_after_ms);
    Ok(notes)
}

fn resolve_ttl(requested_ms: Option<u64>, rules: &PreviewRules) -> Result<u64, PreviewError> {
    let ttl_ms = requested_ms.unwrap_or(PreviewRules::DEFAULT_TTL_MS.min(rules.max_ttl_ms));
    if (1..=rules.max_ttl_ms).contains(&ttl_ms) {
        return Ok(ttl_ms);
    }
    Err(PreviewError::BadTtl { max_ms: rules.max_ttl_ms })
}

fn check_size(spec: &DeploymentSpec) -> Result<(), PreviewError> {
    for (unit, count, limit) in
        [("services", spec.services.len(), MAX_SERVICES), ("networks", spec.networks.len(), MAX_NETWORKS)]
    {
        if count > limit {
            return Err(PreviewError::TooLarge { unit, limit, count });
        }
    }
    Ok(())
}

/// Rejects builds with host networking. The stored spec contains no builds, so they cannot be checked later with its
/// other host access settings.
fn check_builds(spec: &DeploymentSpec) -> Result<(), PreviewError> {
    let is_on_host =
        |service: &ServiceSpec| service.build.as_ref().is_some_and(|build| build.network == BuildNetwork::Host);
    let Some((name, _)) = spec.services.iter().find(|(_, service)| is_on_host(service)) else { return Ok(()) };
    Err(PreviewError::BuildsOnHost(name.clone()))
}

fn replace_secrets(
    spec: &mut DeploymentSpec,
    original: &DeploymentSpec,
    rules: &PreviewRules,
) -> Result<(), PreviewError> {
    for secret in spec.secrets.values_mut() {
        let SecretSource::External(name) = &mut secret.source else { continue };
        let Some(substitute) = rules.secrets.get(name) else {
            return Err(PreviewError::SecretNotReplaced { original: original.name.clone(), secret: name.clone() });
        };
        *name = substitute.clone();
    }
    Ok(())
}

/// Names each volume after the preview, so that it starts empty. An allowed external volume is mounted read-only.
fn isolate_volumes(spec: &mut DeploymentSpec, rules: &PreviewRules, notes: &mut Vec<String>) {
    let mut shared = BTreeSet::new();
    for (key, volume) in &mut spec.volumes {
        if volume.external && volume.literal_name.as_ref().is_some_and(|name| rules.volumes.contains(name)) {
            *volume = VolumeSpec { literal_name: volume.literal_name.take(), external: true, ..VolumeSpec::default() };
            shared.insert(key.clone());
            continue;
        }
        let VolumeSpec { literal_name: _, external, driver_opts, bound_path: _, project, labels } =
            std::mem::take(volume);
        if external || !driver_opts.is_empty() {
            notes.push(format!("volume {key} is replaced with an empty private volume"));
        }
        *volume = VolumeSpec { project, labels, ..VolumeSpec::default() };
    }
    for container in spec.services.values_mut().map(|service| &mut service.container) {
        for mount in &mut container.mounts {
            if let Mount::Volume { source, read_only, nocopy, .. } = mount
                && shared.contains(source)
            {
                if !*read_only {
                    notes.push(format!("volume {source} is mounted read-only"));
                }
                // Docker would copy the image's files into an empty volume, even for a read-only mount.
                (*read_only, *nocopy) = (true, true);
                // Remove the `pre_backup` hook. A backup of the volume would run it and rely on it instead of stopping
                // the containers that write to the volume.
                container.hooks.pre_backup.clear();
            }
        }
    }
}

/// Replaces each host directory that a service writes to with a volume. Other host paths are dropped unless they are
/// allowed.
fn replace_binds(
    spec: &mut DeploymentSpec,
    rules: &PreviewRules,
    notes: &mut Vec<String>,
) -> Result<(), jaco_types::InvalidName> {
    let is_allowed =
        |path: &str| is_time_zone_path(path) || node_path(path).is_some_and(|path| rules.paths.contains(&path));
    let may_be_directory = |path: &str| is_data_path(path) && Path::new(path).extension().is_none();
    let mut volumes = BTreeMap::new();
    for (path, writes) in spec.services.values().flat_map(ServiceSpec::data_paths) {
        if writes && may_be_directory(path) && !is_allowed(path) {
            volumes.insert(path.to_owned(), VolumeName::new(format!("path-{}", store_key(path)))?);
        }
    }
    let mut omitted = BTreeSet::new();
    let mut replace = |mount| {
        let Mount::Bind { source, target, read_only, .. } = mount else { return Some(mount) };
        if is_allowed(&source) {
            return Some(Mount::Bind { source, target, read_only: true, create_host_path: false, propagation: None });
        }
        let Some(key) = volumes.get(&source) else {
            omitted.insert(source);
            return None;
        };
        Some(Mount::Volume { source: key.clone(), target, read_only, nocopy: false, subpath: None })
    };
    for service in spec.services.values_mut() {
        let mounts = &mut service.container.mounts;
        *mounts = std::mem::take(mounts).into_iter().filter_map(&mut replace).collect();
    }
    notes.extend(omitted.iter().map(|path| format!("host path {path} is not mounted")));
    notes.extend(volumes.keys().map(|path| format!("host path {path} is replaced with an empty volume")));
    spec.volumes.extend(volumes.into_values().map(|key| (key, VolumeSpec::default())));
    spec.paths_to_make.clear();
    Ok(())
}

/// Replaces each external network with a private network, or with the substitute that the rules specify.
fn isolate_networks(spec: &mut DeploymentSpec, rules: &PreviewRules, notes: &mut Vec<String>) {
    for (key, network) in &mut spec.networks {
        if let Some(external_name) = network.external.take() {
            network.external = rules.networks.get(&external_name).cloned();
            if network.external.is_none() {
                notes.push(format!("network {key} is replaced with a private network"));
            }
        }
        if network.remove_fixed_subnets() {
            notes.push(format!("fixed addresses of network {key} are omitted"));
        }
    }
    for container in spec.services.values_mut().map(|service| &mut service.container) {
        // Turn `container_name` into a network alias, because the original deployment already uses this name. As an
        // alias, it still resolves to this container for the preview's other services.
        let alias = container.container_name.take();
        if alias.is_some() && container.networks.is_empty() && container.network_mode == NetworkMode::Networks {
            container.networks.extend(jaco_types::NetworkName::new("default").map(|key| (key, Default::default())));
        }
        for (key, attachment) in &mut container.networks {
            attachment.external = spec.networks.get(key).and_then(|network| network.external.clone());
            (attachment.ipv4_address, attachment.ipv6_address) = (None, None);
            attachment.aliases.extend(alias.clone());
        }
    }
}

fn limit_to_one_replica(service: &mut ServiceSpec) {
    (service.replicas, service.autoscale) = (service.replicas.min(1), None);
    match &mut service.placement {
        Placement::Global => (service.placement, service.replicas) = (Placement::Spread, 1),
        Placement::Hosts(hosts) => hosts.truncate(1),
        Placement::Spread | Placement::Pack => {}
    }
}

/// Returns whether a different constraint on the role was removed.
fn confine_to_role(service: &mut ServiceSpec, role: NodeRole) -> bool {
    let (constraints, required) = (&mut service.node_rules.constraints, Constraint::on_role(role));
    let removed = Vec::from_iter(constraints.extract_if(.., |own| own.label == required.label));
    let is_replaced = removed.iter().any(|own| *own != required);
    constraints.push(required);
    is_replaced
}

pub(super) fn has_schedule(spec: &DeploymentSpec) -> bool {
    spec.services.values().filter_map(|service| service.job.as_ref()).any(|job| job.schedule.is_some())
}

/// Makes all long-running services scale to zero together, if a request to any route would wake them.
fn enable_sleep(spec: &mut DeploymentSpec, after_ms: u64) {
    let mut scale_to_zero = BTreeSet::new();
    for (name, service) in &spec.services {
        // Skip a service that exits by itself, because it would run again on every wake-up.
        let may_exit = service.job.is_some() || service.restart == RestartMode::No || spec.awaits_completion_of(name);
        if service.replicas > 0 && !may_exit && service.templates != Some(Templates::Peers) {
            scale_to_zero.insert(name.clone());
        }
    }
    // Passthrough connections and the ingress's own `forward_auth` requests cannot wake a service, because the ingress
    // neither counts nor queues them.
    let wakes = |route: &jaco_types::RouteSpec| {
        scale_to_zero.contains(&route.service)
            && route.tls != RouteTls::Passthrough
            && route.options.forward_auth.is_none()
    };
    if spec.routes.is_empty() || !spec.routes.iter().all(wakes) || has_schedule(spec) {
        return;
    }
    for (_, service) in spec.services.iter_mut().filter(|(name, _)| scale_to_zero.contains(*name)) {
        service.autoscale = Some(Autoscale { min: 0, max: 1, scale_down_after_ms: after_ms, ..Autoscale::default() });
    }
}
