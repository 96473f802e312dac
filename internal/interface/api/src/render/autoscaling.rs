//! Renders the autoscaler's settings and its latest decision for each service.

use jaco_proto::v1;
use jaco_state::{AuditRecord, View};
use jaco_types::{Deployment, ServiceName};

/// Returns a deployment's autoscaled services. The last change is omitted if the view has no audit log.
pub(crate) fn autoscaling(view: &View, deployment: &Deployment) -> Vec<v1::Autoscaling> {
    let services = view.active_spec(&deployment.name).into_iter().flat_map(|spec| &spec.services);
    let rendered = services.filter_map(|(name, service)| {
        let settings = service.autoscaling()?;
        let targets =
            [("cpu", settings.cpu), ("memory", settings.memory), ("requests_per_second", settings.requests_per_second)];
        let replicas = deployment.replicas_of(name, service);
        Some(v1::Autoscaling {
            service: name.to_string(),
            replicas,
            min: settings.min,
            max: settings.max,
            targets: targets.into_iter().filter_map(|(key, target)| Some((key.to_owned(), target?))).collect(),
            // Omit the last change if the replica count is no longer the one that it set: an apply has changed the
            // limits since.
            last_change: last_change(view, deployment, name).filter(|change| change.to == replicas),
        })
    });
    rendered.collect()
}

fn last_change(view: &View, deployment: &Deployment, service: &ServiceName) -> Option<v1::autoscaling::Change> {
    let has_field =
        |event: &AuditRecord, key: &str, value: &str| event.payload.get(key).is_some_and(|found| found == value);
    let is_about_service = |event: &&AuditRecord| {
        let is_relevant =
            event.event == "delete" || (event.event == "autoscale" && has_field(event, "service", service.as_str()));
        is_relevant && has_field(event, "deployment", deployment.name.as_str())
    };
    let event = view.audit().rfind(is_about_service).filter(|event| event.event == "autoscale")?;
    let number = |key| event.payload.get(key)?.parse().ok();
    let reason = event.payload.get("reason")?.clone();
    Some(v1::autoscaling::Change { from: number("from")?, to: number("to")?, reason, at_ms: event.time_ms })
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, service, service_name};
    use jaco_types::{Autoscale, ServiceSpec};

    use super::*;

    #[test]
    fn the_last_change_is_shown_until_the_deployment_is_deleted() {
        let autoscale = Some(Autoscale { max: 5, cpu: Some(70), ..Autoscale::default() });
        let web = ServiceSpec { autoscale, ..service("web:1", 1) };
        let cluster = cluster_store(&["a"]);
        let mut shop = deployed(deployment_spec("shop", [("db", service("db:1", 1)), ("web", web)]));
        shop.deployment.autoscaled.insert(service_name("web"), 3);
        let audit = |event: &str, deployment: &str, reason: &str| {
            let facts =
                [("deployment", deployment), ("service", "web"), ("from", "1"), ("to", "3"), ("reason", reason)];
            cluster.write(|transaction| shop.put_into(transaction.audit(event, facts))).unwrap();
            autoscaling(&cluster.store.view(), &shop.deployment)
        };
        audit("autoscale", "shop", "cpu at 250% of its target");
        let [web] = &audit("autoscale", "blog", "other")[..] else { panic!("one service is autoscaled") };
        assert_eq!((web.replicas, web.max, web.targets["cpu"]), (3, 5, 70));
        assert_eq!(web.last_change.as_ref().unwrap().reason, "cpu at 250% of its target");
        assert_eq!(audit("delete", "shop", "")[0].last_change, None);
    }
}
