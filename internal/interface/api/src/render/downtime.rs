//! Warns about services that will be temporarily unavailable during a rollout. Does no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, ErrorCode, Placement, ReplaceOrder, ServiceName, ServiceSpec, UserError};

/// Returns the downtime warnings. `view` is the state before the change, and `spec` is the new revision, including its
/// pinned digests and restarts.
pub(crate) fn downtime_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let (Some(deployment), Some(active)) = (view.get::<Deployment>(spec.name.as_str()), view.active_spec(&spec.name))
    else {
        return Vec::new();
    };
    let remark = |(name, service): (&ServiceName, &ServiceSpec)| {
        let before = active.services.get(name).filter(|before| before.hash() != service.hash())?;
        let receives_traffic = !before.ports.is_empty() || active.routes.iter().any(|route| route.service == *name);
        let running = if before.placement == Placement::Global {
            u32::try_from(view.count::<jaco_types::Node>()).unwrap_or(u32::MAX)
        } else {
            deployment.replicas_of(name, before)
        };
        let batch = service.update_config.parallelism.unwrap_or(1);
        let all_stop_together = running > 0 && (batch == 0 || running <= batch);
        let stops_first = service.replace_order(service.update_config.order) == ReplaceOrder::StopFirst;
        if !(receives_traffic && all_stop_together && stops_first) {
            return None;
        }
        let text =
            format!("{name} will be down until its new container is ready: {}", cause_and_remedy(service, running));
        let warning = UserError::new(ErrorCode::ValidationFailed, text).with("service", name);
        Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, warning))
    };
    spec.services.iter().filter_map(remark).collect()
}

fn cause_and_remedy(service: &ServiceSpec, running: u32) -> String {
    if running > 1 {
        "all its replicas stop at the same time. To avoid this, lower `deploy.update_config.parallelism`".to_owned()
    } else if let Some(reason) = service.start_first_blocker() {
        format!("the old container must stop first, because {reason}")
    } else if service.update_config.order.is_some() {
        "it sets `order: stop-first`. To avoid this, use `start-first`".to_owned()
    } else {
        "the old container stops first, because it writes to a volume. To avoid this, mount the volume with `:ro` \
         or, if two containers can safely share its files, set `deploy.update_config.order: start-first`"
            .to_owned()
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, service};
    use jaco_types::{Mount, Protocol, PublishedPort};

    use super::*;

    /// Returns the warnings for an image update of a service with a volume and a port.
    fn announced(change: fn(&mut ServiceSpec)) -> String {
        let spec = |image| {
            let mut web = service(image, 1);
            web.ports.push(PublishedPort {
                protocol: Protocol::Tcp,
                host_port: 80,
                target: 80,
                binding: Default::default(),
            });
            let (source, target) = ("uploads".parse().unwrap(), "/uploads".into());
            web.container.mounts.push(Mount::Volume { source, target, read_only: false, nocopy: false, subpath: None });
            change(&mut web);
            deployment_spec("shop", [("web", web)])
        };
        let cluster = cluster_store(&["a"]);
        cluster.write(|transaction| deployed(spec("web:1")).put_into(transaction)).unwrap();
        assert_eq!(downtime_remarks(&cluster.view(), &spec("web:1")), []);
        downtime_remarks(&cluster.view(), &spec("web:2")).into_iter().map(|remark| remark.message).collect()
    }

    #[test]
    fn downtime_is_announced_with_its_cause() {
        assert!(announced(|_| {}).contains("because it writes to a volume. To avoid this"));
        assert!(announced(|web| web.exclusive = true).ends_with("because it sets `exclusive: true`"));
        assert!(announced(|web| (web.replicas, web.update_config.parallelism) = (2, Some(0))).contains("parallelism"));
    }

    #[test]
    fn no_downtime_warning_if_a_replica_keeps_serving_or_there_is_no_traffic() {
        let changes: [fn(&mut ServiceSpec); 5] = [
            |web| web.replicas = 2,
            |web| web.replicas = 0,
            |web| web.ports.clear(),
            |web| web.container.mounts.clear(),
            |web| web.update_config.order = Some(ReplaceOrder::StartFirst),
        ];
        assert_eq!(changes.map(announced), [""; 5]);
    }
}
