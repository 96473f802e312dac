//! Tests which permissions an exec session requires.

use jaco_controlplane::authorize_exec;
use jaco_state::{Store, Transaction, View};
use jaco_testkit::{deployed, deployment_spec, replica_desired, replica_observed, service};
use jaco_types::{
    ContainerSpec, DeploymentSpec, ErrorCode, Node, Permissions, ReplicaObserved, ReplicaState, Requester, Role,
    UserError, VolumesFrom,
};

/// Returns a view with one replica of each service, as its node reports it.
fn running(spec: DeploymentSpec) -> (View, Vec<ReplicaObserved>) {
    let store = jaco_testkit::cluster_store(&["node-a"]);
    let node = store.view().list::<Node>().next().unwrap().clone();
    let services: Vec<String> = spec.services.keys().map(ToString::to_string).collect();
    let deployed = deployed(spec);
    let mut replicas = Vec::new();
    let fill = |transaction: &mut Transaction| {
        for name in &services {
            let desired = replica_desired(&deployed.revision, name, 0, &node);
            let mut observed = replica_observed(&desired, ReplicaState::Running);
            observed.container_id = Some(format!("c-{name}"));
            replicas.push(observed.clone());
            transaction.put(desired).put(observed);
        }
        deployed.put_into(transaction);
    };
    store.write(fill).unwrap();
    (store.view(), replicas)
}

fn by(role: Role, allows_privileged: bool) -> Requester {
    Requester::unscoped("eve", Permissions { role, allows_privileged })
}

fn authorize(view: &View, replica: &ReplicaObserved, by: &Requester) -> Result<(), UserError> {
    authorize_exec(view, (replica, replica.container_id.as_deref().unwrap()), by)
}

fn with(name: &'static str, change: impl FnOnce(&mut ContainerSpec)) -> (&'static str, jaco_types::ServiceSpec) {
    let mut service = service("web:1", 1);
    change(&mut service.container);
    (name, service)
}

#[test]
fn exec_requires_the_permissions_that_applying_the_container_required() {
    let privileged = with("privileged", |container| {
        container.privileged = true;
        container.labels.insert("jaco.io/allow-privileged".to_owned(), "true".to_owned());
    });
    let host = with("host", |container| container.pid = Some("host".to_owned()));
    let (view, replicas) = running(deployment_spec("shop", [with("plain", |_| ()), host, privileged]));
    let (deployer, admin) = (by(Role::Deployer, false), by(Role::Admin, false));
    let allowed = |by: &Requester| -> Vec<&str> {
        let may = replicas.iter().filter(|replica| authorize(&view, replica, by).is_ok());
        may.map(|replica| replica.service.as_str()).collect()
    };
    assert_eq!(allowed(&deployer), ["plain"]);
    assert_eq!(allowed(&admin), ["host", "plain"]);
    assert_eq!(allowed(&by(Role::Deployer, true)), ["host", "plain", "privileged"]);
    assert_eq!(allowed(&Requester::local()), ["host", "plain", "privileged"]);
    let host = replicas.iter().find(|replica| replica.service.as_str() == "host").unwrap();
    let error = authorize(&view, host, &deployer).unwrap_err();
    assert_eq!((error.code, error.details["fields"].as_str()), (ErrorCode::PrivilegeDenied, "pid"));
    assert!(error.message.contains("shop-host-0") && error.message.contains("the admin role"), "{error}");
}

/// The agent has all capabilities, and the helper has the agent's volumes.
#[test]
fn permissions_also_depend_on_the_services_whose_volumes_are_mounted() {
    let lent = |name: &'static str, from: &str| {
        let volumes = VolumesFrom { service: jaco_testkit::service_name(from), read_only: false };
        with(name, |container| container.volumes_from.push(volumes))
    };
    let agent = with("agent", |container| container.cap_add.push("ALL".to_owned()));
    let (view, replicas) = running(deployment_spec("shop", [agent, lent("helper", "agent"), lent("second", "helper")]));
    for replica in &replicas {
        assert_eq!(authorize(&view, replica, &by(Role::Deployer, false)).unwrap_err().code, ErrorCode::PrivilegeDenied);
    }
}

/// A container of the previous revision may still be running with host access after a harmless revision was applied.
#[test]
fn a_container_of_an_older_generation_requires_all_permissions() {
    let (view, mut replicas) = running(deployment_spec("shop", [with("web", |_| ())]));
    let replica = &mut replicas[0];
    let admin = by(Role::Admin, false);
    authorize(&view, replica, &admin).unwrap();
    assert_eq!(authorize_exec(&view, (replica, "the old one"), &admin).unwrap_err().code, ErrorCode::Conflict);
    replica.generation = 0;
    assert_eq!(authorize(&view, replica, &admin).unwrap_err().code, ErrorCode::Conflict);
    authorize(&view, replica, &by(Role::Admin, true)).unwrap();
}
