//! Marks the services generated for sandbox templates, and checks that nothing uses them as regular
//! services.

use jaco_types::{ErrorCode, Placement};

use super::scheduling::Services;
use crate::jaco_yaml::JacoFile;
use crate::reading::report::Report;

pub(super) fn complete(report: &mut Report<'_>, jaco: &JacoFile, services: &mut Services) {
    for entry in &jaco.templates {
        let name = &entry.name;
        let is_referenced = jaco.routes.iter().any(|route| {
            route.spec.service == *name
                || route.spec.options.forward_auth.as_ref().is_some_and(|auth| auth.service == *name)
        }) || jaco.services.iter().any(|overrides| overrides.name == *name)
            || jaco.jobs.iter().any(|job| job.name == *name || job.spec.copy_of.as_ref() == Some(name))
            || services.values().any(|(service, _)| service.depends_on.contains_key(name));
        let Some((service, _)) = services.get_mut(name) else {
            let text = format!(
                "the submitted compose file lacks the service that `jaco apply` generates for sandbox template \
                 `{name}`; submit the project with `jaco apply` instead of calling the API directly"
            );
            report.error(ErrorCode::UnknownService, &entry.position, text);
            continue;
        };
        if is_referenced || service.replicas > 0 || service.placement != Placement::Spread || !service.ports.is_empty()
        {
            let text = "a sandbox template has no replicas, so no route, job, override or dependency can refer to it";
            report.invalid(&entry.position, text);
        }
        service.sandbox = Some(Box::new(entry.settings.clone()));
    }
    let Some(sandbox_route) = &jaco.sandbox_route else { return };
    let is_sandbox_subdomain =
        |domain: &str| domain.split_once('.').map(|(_, rest)| rest) == sandbox_route.spec.domain.wildcard_base();
    if let Some(route) = jaco.routes.iter().find(|route| is_sandbox_subdomain(route.spec.domain.as_str())) {
        report.invalid(
            &route.position,
            format!("{} is reserved for sandboxes; use a different domain", sandbox_route.spec.domain),
        );
    }
}
