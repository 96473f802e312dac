//! Adds jobs to the parsed services, detects per-replica placeholders such as `.Replica.ID`, and validates the
//! autoscaling, probe and rollout settings.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{
    ErrorCode, HealthTest, Healthcheck, Mount, NetworkMode, Placeholder, Placement, Protocol, ReplaceOrder,
    RestartMode, RouteTls, ServiceName, ServiceSpec, Templates, VolumeName, VolumeSpec,
};

use crate::jaco_yaml::{JacoFile, JobEntry};
use crate::reading::report::{FieldPosition, Report};

/// The services, each with the position to use in diagnostics.
pub(super) type Services = BTreeMap<ServiceName, (ServiceSpec, FieldPosition)>;

pub(super) fn complete(
    report: &mut Report<'_>,
    jaco: &JacoFile,
    volumes: &BTreeMap<VolumeName, VolumeSpec>,
    services: &mut Services,
) {
    for entry in &jaco.jobs {
        add_job(report, jaco, entry, services);
    }
    for (name, (service, position)) in services {
        report.set_service(Some(name.as_str()));
        let problems = [
            find_templates(name, service, volumes),
            autoscale_problem(jaco, name, service),
            check_job_dependencies(jaco, service),
            complete_probe(jaco, name, service),
            auto_update_problem(service),
        ];
        problems.into_iter().flatten().for_each(|problem| report.invalid(&*position, problem));
        let is_start_first =
            [service.update_config.order, service.rollback_config.order].contains(&Some(ReplaceOrder::StartFirst));
        if is_start_first && let Some(reason) = service.start_first_blocker() {
            report.warn(
                "order.start_first",
                &*position,
                format!("`order: start-first` has no effect, because {reason}"),
            );
        } else if is_start_first && service.is_stateful() {
            report.note(
                "order.shared_data",
                &*position,
                "with `order: start-first`, the old and the new container write to the same volumes at the same time",
            );
        }
    }
    report.set_service(None);
}

fn auto_update_problem(service: &ServiceSpec) -> Option<&'static str> {
    service.auto_update.as_ref()?;
    let is_built = service.build.as_ref().is_some_and(|build| !build.is_optional);
    let is_fixed = service.container.image.contains('@') || service.pull_policy == jaco_types::PullPolicy::Never;
    first_problem([
        (
            service.is_stateful(),
            "`auto_update` is only for services without data, because a rollback cannot undo what a new image does to \
             a volume; remove it, or mount the volumes with `:ro`",
        ),
        (is_built || is_fixed, "`auto_update` requires an image tag that is pulled from a registry"),
    ])
}

fn first_problem<const N: usize>(rules: [(bool, &'static str); N]) -> Option<&'static str> {
    rules.into_iter().find_map(|(is_violated, text)| is_violated.then_some(text))
}

fn add_job(report: &mut Report<'_>, jaco: &JacoFile, entry: &JobEntry, services: &mut Services) {
    let source = entry.spec.copy_of.as_ref().unwrap_or(&entry.name);
    let Some((service, _)) = services.get(source) else {
        let text = format!(
            "service `{source}` is not defined in the compose file, or its profile is not active; set `service` to \
             the service whose settings the job should use"
        );
        return report.error(ErrorCode::UnknownService, &entry.position, text);
    };
    let container = &service.container;
    let shares_with_service = !container.volumes_from.is_empty()
        || matches!(container.network_mode, NetworkMode::Service(_))
        || [&container.ipc, &container.pid].into_iter().flatten().any(|mode| mode.starts_with("service:"));
    let is_name_used =
        services.get(&entry.name).is_some_and(|(existing, _)| existing.job.is_some() || entry.spec.copy_of.is_some());
    let receives_traffic = jaco.routes.iter().any(|route| route.spec.service == entry.name)
        || (entry.spec.copy_of.is_none() && !service.ports.is_empty());
    match first_problem([
        (is_name_used, "another job or a service already uses this name; choose a different job name"),
        (
            receives_traffic,
            "a job cannot have routes or published ports; to run a command with the settings of a service, set \
             `service` to that service",
        ),
        (
            shares_with_service || service.exclusive,
            "a job cannot set `exclusive` or share the namespaces or mounts of another service",
        ),
    ]) {
        Some(problem) => report.invalid(&entry.position, problem),
        None => {
            services.insert(entry.name.clone(), (as_job(service.clone(), entry), entry.position.clone()));
        }
    }
}

/// Converts a service to a job by removing the settings that apply only to long-running containers.
fn as_job(mut service: ServiceSpec, entry: &JobEntry) -> ServiceSpec {
    let container = &mut service.container;
    container.command = entry.command.clone().or(container.command.take());
    container.healthcheck = Some(Healthcheck { test: HealthTest::None, ..Healthcheck::default() });
    // Remove the service's names. If the job kept the hostname or an alias, the service's DNS name would resolve to the
    // job's container.
    (container.container_name, container.hostname, container.hooks, container.probe) = Default::default();
    container
        .networks
        .values_mut()
        .for_each(|network| (network.ipv4_address, network.ipv6_address, network.aliases) = Default::default());
    (service.replicas, service.ports, service.autoscale, service.update_config, service.rollback_config) =
        Default::default();
    service.depends_on.remove(&entry.name);
    let placement = if service.placement == Placement::Global { Placement::Spread } else { service.placement };
    ServiceSpec { placement, restart: RestartMode::No, job: Some(entry.spec.clone()), auto_update: None, ..service }
}

/// Validates dependencies on jobs. The rollout of a changed service always waits for the `pre_deploy` jobs, so
/// `depends_on` only determines the order in which those jobs run.
fn check_job_dependencies(jaco: &JacoFile, service: &mut ServiceSpec) -> Option<&'static str> {
    let job_dependencies: Vec<&JobEntry> =
        jaco.jobs.iter().filter(|job| service.depends_on.contains_key(&job.name)).collect();
    service.depends_on.retain(|name, _| service.job.is_some() || !job_dependencies.iter().any(|job| job.name == *name));
    first_problem([(
        job_dependencies.iter().any(|job| !job.spec.pre_deploy),
        "`depends_on` can refer to a job only if that job has `pre_deploy`",
    )])
}

/// Sets the default port of each probe check: the port of the service's routes, or else the container port that the
/// service publishes.
fn complete_probe(jaco: &JacoFile, name: &ServiceName, service: &mut ServiceSpec) -> Option<&'static str> {
    let probe = service.container.probe.as_mut()?;
    let routes = jaco.routes.iter().map(|route| &route.spec);
    let mut ports: BTreeSet<u16> = routes
        .filter(|route| route.service == *name && route.options.redirect.is_none())
        .map(|route| route.port)
        .collect();
    if ports.is_empty() {
        ports.extend(service.ports.iter().filter(|port| port.protocol == Protocol::Tcp).map(|port| port.target));
    }
    let only_port = if ports.len() == 1 { ports.first() } else { None };
    let mut lacks_port = false;
    for check in probe.ready.iter_mut().chain(&mut probe.alive).filter(|check| check.port == 0) {
        check.port = only_port.copied().unwrap_or(0);
        lacks_port |= only_port.is_none();
    }
    first_problem([
        (
            service.container.network_mode != NetworkMode::Networks,
            "a `probe` requires the container to have its own IP address; with `network_mode`, use a `healthcheck` \
             instead",
        ),
        (
            lacks_port,
            "the `probe` requires a `port`, because the service's routes and `ports` do not identify a single port",
        ),
    ])
}

fn autoscale_problem(jaco: &JacoFile, name: &ServiceName, service: &ServiceSpec) -> Option<&'static str> {
    let settings = service.autoscale?;
    let routes = || jaco.routes.iter().map(|route| &route.spec);
    let has_route = routes().any(|route| route.service == *name && route.tls != RouteTls::Passthrough);
    let has_uncounted_traffic = !service.ports.is_empty()
        || routes().any(|route| route.service == *name && route.tls == RouteTls::Passthrough)
        || routes().any(|route| route.options.forward_auth.as_ref().is_some_and(|auth| auth.service == *name));
    first_problem([
        (service.placement == Placement::Global, "a global service cannot use `autoscale`"),
        (
            settings.memory.is_some() && service.container.resources.expected_memory().is_none(),
            "`autoscale.memory` is a percentage of the memory reservation or limit; set one of them for the service",
        ),
        (
            !has_route && (settings.min == 0 || settings.requests_per_second.is_some()),
            "`min: 0` and `requests_per_second` require an HTTP route to the service, because requests are counted \
             on routes",
        ),
        (
            has_uncounted_traffic && settings.min == 0,
            "cannot use `min: 0`, because traffic through published ports, TLS passthrough or forward_auth does not \
             wake the service",
        ),
    ])
}

/// Sets [`ServiceSpec::templates`]. Returns an error message if the service's placeholders are invalid.
fn find_templates(
    name: &ServiceName,
    service: &mut ServiceSpec,
    volumes: &BTreeMap<VolumeName, VolumeSpec>,
) -> Option<&'static str> {
    let find_placeholders =
        |text: &str| Placeholder::find(text).map(|(_, placeholder)| placeholder).collect::<Vec<_>>();
    let container = &mut service.container;
    let volume_name_placeholders: Vec<Placeholder> = container
        .volumes()
        .filter_map(|key| volumes.get(key)?.literal_name.as_deref())
        .flat_map(find_placeholders)
        .collect();
    let placeholders: Vec<Placeholder> = container
        .template_texts()
        .flat_map(|text| find_placeholders(text))
        .chain(volume_name_placeholders.clone())
        .collect();
    let paths = container.mounts.iter().filter_map(|mount| match mount {
        Mount::Bind { source, .. } => Some(source),
        Mount::Volume { subpath, .. } => subpath.as_ref(),
        Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    });
    let path_placeholders: Vec<Placeholder> = paths
        .chain(&container.hostname)
        .flat_map(|text| find_placeholders(text))
        .chain(volume_name_placeholders)
        .collect();
    let lists_peers = placeholders.contains(&Placeholder::Peers);
    service.templates =
        (!placeholders.is_empty()).then_some(if lists_peers { Templates::Peers } else { Templates::Identity });
    first_problem([
        (
            placeholders.len() > Templates::MAX_PLACEHOLDERS,
            "a service can have at most 128 placeholders such as `.Replica.ID`",
        ),
        // Reject the next two cases, because an empty `.Replica.Peers`, or a service name that consists of dots, could
        // turn a path component into `..`.
        (
            path_placeholders.contains(&Placeholder::Peers),
            "`.Replica.Peers` cannot be used in a path, a hostname or a volume name",
        ),
        (
            !placeholders.is_empty() && name.as_str().trim_matches('.').is_empty(),
            "the name of a service with placeholders must not consist only of dots",
        ),
        (
            container.project_mounts().any(|mount| Placeholder::is_in(&mount.source)),
            "a path mounted from the project directory cannot contain placeholders such as `.Replica.ID`; use a \
             volume with placeholders in its `name`",
        ),
        (
            lists_peers && (service.autoscale.is_some() || service.placement == Placement::Global),
            "`.Replica.Peers` requires a fixed replica count; use the service name instead, which resolves to all \
             replicas",
        ),
    ])
}
