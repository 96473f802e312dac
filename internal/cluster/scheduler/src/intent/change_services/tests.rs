use jaco_types::Placement;

use jaco_types::ErrorCode;

use super::*;
use crate::tests::{hosts, service, spec as spec_of, with_placement};

fn name(text: &str) -> ServiceName {
    ServiceName::new(text).unwrap()
}

fn spec() -> DeploymentSpec {
    let (global, pinned) = (with_placement(service(1), Placement::Global), with_placement(service(1), hosts(&["n1"])));
    spec_of("shop", [("web", service(3)), ("agent", global), ("db", pinned)])
}

fn scaled(service: &str, replicas: u32) -> Result<DeploymentSpec, ErrorCode> {
    let change = ServiceChange::Scale([(name(service), replicas)].into());
    change.apply_to(&spec(), &BTreeMap::new(), 10).map_err(|error| error.code)
}

#[test]
fn a_stopped_service_starts_again_as_it_was() {
    let stopped = ServiceChange::Stop(BTreeSet::new()).apply_to(&spec(), &BTreeMap::new(), 10).unwrap();
    assert!(stopped.services.values().all(|service| service.replicas == 0 && service.placement != Placement::Global));
    let again = ServiceChange::Stop([name("web")].into()).apply_to(&stopped, &BTreeMap::new(), 10).unwrap();
    assert_eq!(again, stopped, "a second stop forgets nothing");
    assert_eq!(ServiceChange::Start(BTreeSet::new()).apply_to(&again, &BTreeMap::new(), 10).unwrap(), spec());
    let scaled = ServiceChange::Scale([(name("web"), 2)].into()).apply_to(&stopped, &BTreeMap::new(), 10).unwrap();
    assert_eq!((scaled.services[&name("web")].replicas, scaled.services[&name("db")].replicas), (2, 0));
}

#[test]
fn a_restart_replaces_containers_without_changing_their_settings() {
    let before = spec();
    let after = ServiceChange::Restart([name("web")].into()).apply_to(&before, &BTreeMap::new(), 10).unwrap();
    assert_ne!(after.services[&name("web")].hash(), before.services[&name("web")].hash());
    assert_eq!(after.services[&name("web")].container_hash(), before.services[&name("web")].container_hash());
    assert_eq!(after.services[&name("db")], before.services[&name("db")]);
}

#[test]
fn invalid_replica_counts_are_rejected() {
    assert_eq!(scaled("web", 8).unwrap().services[&name("web")].replicas, 8);
    assert_eq!(scaled("web", 9), Err(ErrorCode::RequestTooLarge));
    assert_eq!(scaled("agent", 2), Err(ErrorCode::ValidationFailed));
    assert_eq!(scaled("db", 2), Err(ErrorCode::ReplicasExceedPinnedHosts));
    assert_eq!(scaled("nobody", 2), Err(ErrorCode::UnknownService));
}
