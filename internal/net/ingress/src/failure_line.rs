//! Formats a failed request as a log line for its service, and finds the replica and revision that it belongs to.
//! Does no I/O.

use std::time::UNIX_EPOCH;

use jaco_state::View;
use jaco_types::{Deployment, LogLine, LogStream, ReplicaDesired, ReplicaId, ReplicaObserved, ServiceName};
use serde::Serialize;

use crate::failed_requests::FailedRequest;

/// A failed request, as stored in its service's logs.
#[derive(Debug)]
pub struct FailureLine {
    /// The service of the container that was tried. It can differ from the route's service while the route's previous
    /// service still receives some of the requests.
    pub service: ServiceName,
    /// The replica under which the line is stored. `None` if no container was tried, or if the cluster state does not
    /// contain that container.
    pub replica: Option<ReplicaId>,
    /// The revision of that replica's container, or 0 if unknown. Without a replica, this is the active revision.
    pub revision: u64,
    /// The log line, whose text is a JSON object.
    pub line: LogLine,
}

/// The JSON fields of the log line. Users search by these keys.
#[derive(Serialize)]
struct Fields<'a> {
    status: u16,
    method: &'a str,
    path: &'a str,
    route: &'a str,
    replica: Option<&'a ReplicaId>,
    answered_by: &'static str,
    duration_ms: u128,
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_before: Option<u64>,
}

/// Builds the log line for a failed request.
pub fn failure_line(view: &View, failed: &FailedRequest) -> FailureLine {
    let container_owner = failed.container.as_deref().and_then(|container| owner_of(view, container));
    let active =
        || view.get::<Deployment>(failed.deployment.as_str()).map_or(0, |deployment| deployment.active_revision);
    let service = container_owner.as_ref().map_or(&failed.service, |owner| owner.service).clone();
    let replica = container_owner.as_ref().map(|owner| owner.replica.clone());
    let revision = container_owner.map_or_else(active, |owner| owner.revision);
    let fields = Fields {
        status: failed.status,
        method: &failed.method,
        path: &failed.path,
        route: &failed.route,
        replica: replica.as_ref(),
        answered_by: if failed.is_from_container { "replica" } else { "ingress" },
        duration_ms: failed.duration.as_millis(),
        omitted_before: (failed.omitted > 0).then_some(failed.omitted),
    };
    let time_ns =
        failed.time.duration_since(UNIX_EPOCH).map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    let line =
        LogLine { time_ns, stream: LogStream::Ingress, text: serde_json::to_string(&fields).unwrap_or_default() };
    FailureLine { service, replica, revision, line }
}

/// The identity under which a container's log lines are stored.
struct Owner<'a> {
    service: &'a ServiceName,
    replica: &'a ReplicaId,
    /// The revision that the container runs, or 0 if unknown.
    revision: u64,
}

fn owner_of<'a>(view: &'a View, container: &str) -> Option<Owner<'a>> {
    let is_outgoing =
        |replica: &ReplicaObserved| replica.outgoing.as_ref().is_some_and(|old| old.container_id == container);
    let is_current = |replica: &ReplicaObserved| replica.container_id.as_deref() == Some(container);
    let replica = view.list::<ReplicaObserved>().find(|replica| is_outgoing(replica) || is_current(replica))?;
    let revision = view.get::<ReplicaDesired>(replica.id.as_str()).and_then(|desired| {
        let is_replaced = is_outgoing(replica) || replica.generation != desired.generation;
        if is_replaced { desired.outgoing_revision } else { Some(desired.revision) }
    });
    let successor =
        view.list::<ReplicaDesired>().find(|desired| desired.id.old_copy().is_ok_and(|old| old == replica.id));
    Some(Owner {
        service: &replica.service,
        replica: successor.map_or(&replica.id, |desired| &desired.id),
        revision: revision.unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jaco_state::Store;
    use jaco_testkit::{
        cluster_store, deployed, deployment_name, deployment_spec, ready_node, replica_desired, replica_observed,
        service, service_name,
    };
    use jaco_types::{OutgoingContainer, ReplicaState};

    use super::*;

    fn failed(container: Option<&str>) -> FailedRequest {
        FailedRequest {
            time: UNIX_EPOCH + Duration::from_secs(7),
            duration: Duration::from_millis(12),
            route: "shop.example.org/".to_owned(),
            deployment: deployment_name("shop"),
            service: service_name("web"),
            container: container.map(str::to_owned),
            method: "GET".to_owned(),
            path: "/cart".to_owned(),
            status: 502,
            is_from_container: container.is_some(),
            omitted: 0,
        }
    }

    /// A replica whose container `new` of revision 5 replaces `old` of revision 4.
    fn replica() -> (ReplicaDesired, ReplicaObserved) {
        let shop = deployed(deployment_spec("shop", [("web", service("web:1", 1))]));
        let first = replica_desired(&shop.revision, "web", 0, &ready_node(1, "a").node);
        let desired = ReplicaDesired { revision: 5, outgoing_revision: Some(4), generation: 2, ..first };
        let observed = ReplicaObserved {
            container_id: Some("new".to_owned()),
            outgoing: Some(OutgoingContainer { generation: 1, container_id: "old".to_owned(), endpoints: Vec::new() }),
            ..replica_observed(&desired, ReplicaState::Running)
        };
        (desired, observed)
    }

    /// Returns a cluster in which revision 1 of `shop` is active.
    fn view_with(desired: &[&ReplicaDesired], observed: &ReplicaObserved) -> View {
        let cluster = cluster_store(&["a"]);
        let written = cluster.write(|transaction| {
            deployed(deployment_spec("shop", [("web", service("web:1", 1))])).put_into(transaction);
            for replica in desired {
                transaction.put((*replica).clone());
            }
            transaction.put(observed.clone());
        });
        written.unwrap();
        cluster.store.view()
    }

    fn subject(view: &View, container: &str) -> (Option<ReplicaId>, u64) {
        let FailureLine { replica, revision, .. } = failure_line(view, &failed(Some(container)));
        (replica, revision)
    }

    #[test]
    fn a_failure_belongs_to_the_revision_of_the_container_that_was_tried() {
        let (desired, observed) = replica();
        let id = Some(desired.id.clone());
        let view = view_with(&[&desired], &observed);
        assert_eq!(subject(&view, "new"), (id.clone(), 5));
        assert_eq!(subject(&view, "old"), (id.clone(), 4));
        assert_eq!(subject(&view, "unknown"), (None, 1), "the active revision");
        let behind = ReplicaObserved { generation: 1, outgoing: None, ..observed.clone() };
        assert_eq!(subject(&view_with(&[&desired], &behind), "new"), (id.clone(), 4), "the node has not begun yet");
        assert_eq!(subject(&view_with(&[], &observed), "new"), (id, 0), "the replica is not wanted any more");
    }

    #[test]
    fn the_failure_of_a_predecessor_is_stored_under_its_own_service() {
        let (desired, observed) = replica();
        let view = view_with(&[&desired], &observed);
        let service_of = |container| {
            failure_line(&view, &FailedRequest { service: service_name("app"), ..failed(container) }).service
        };
        assert_eq!([service_of(Some("new")), service_of(None)], ["web", "app"].map(service_name));
    }

    #[test]
    fn the_failure_of_an_old_copy_is_stored_under_its_successor() {
        let (successor, observed) = replica();
        let old_copy = ReplicaDesired { revision: 3, ..successor.to_old_copy().unwrap() };
        let observed = ReplicaObserved { id: old_copy.id.clone(), outgoing: None, ..observed };
        assert_eq!(subject(&view_with(&[&successor, &old_copy], &observed), "new"), (Some(successor.id), 3));
    }

    #[test]
    fn a_line_has_the_keys_that_users_search_by() {
        let (desired, observed) = replica();
        let view = view_with(&[&desired], &observed);
        let request = r#"{"status":502,"method":"GET","path":"/cart","route":"shop.example.org/""#;
        let line = failure_line(&view, &failed(Some("new"))).line;
        assert_eq!((line.time_ns, line.stream), (7_000_000_000, LogStream::Ingress));
        assert_eq!(
            line.text,
            format!(r#"{request},"replica":"{}","answered_by":"replica","duration_ms":12}}"#, desired.id)
        );
        let line = failure_line(&view, &FailedRequest { omitted: 3, ..failed(None) }).line;
        assert_eq!(
            line.text,
            format!(r#"{request},"replica":null,"answered_by":"ingress","duration_ms":12,"omitted_before":3}}"#)
        );
    }
}
