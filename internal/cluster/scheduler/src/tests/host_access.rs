//! Tests which requesters may use settings that grant host access.

use super::*;
use crate::intent::AllowedBinds;

fn requester(name: &str, role: Role, allows_privileged: bool) -> Requester {
    Requester::unscoped(name, Permissions { role, allows_privileged })
}

fn labeled(change: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
    let mut service = service(1);
    service.container.labels.insert(label::ALLOW_PRIVILEGED.to_owned(), "true".to_owned());
    change(&mut service.container);
    service
}

#[test]
fn host_access_and_full_privileges_each_need_their_own_permission() {
    let with_host_access = spec("shop", [("web", labeled(|web| web.pid = Some("host".to_owned())))]);
    let privileged = spec("shop", [("web", labeled(|web| web.privileged = true))]);
    for (role, allows_privileged, may_access_host, may_be_privileged) in [
        (Role::Deployer, false, false, false),
        (Role::Admin, false, true, false),
        (Role::Deployer, true, true, true),
        (Role::Admin, true, true, true),
    ] {
        let by = requester("ci", role, allows_privileged);
        for (spec, may) in [(&with_host_access, may_access_host), (&privileged, may_be_privileged)] {
            let result = intent::authorize_host_access(spec, &by, &AllowedBinds::default()).map_err(|error| error.code);
            let expected = if may { Ok(1) } else { Err(ErrorCode::PrivilegeDenied) };
            assert_eq!(result.map(|admitted| admitted.len()), expected, "{by:?}");
        }
    }
}

#[test]
fn a_privileged_service_without_its_label_is_rejected_for_every_requester() {
    let mut service = service(1);
    service.container.privileged = true;
    let shop = spec("shop", [("web", service)]);
    let error = intent::authorize_host_access(&shop, &Requester::local(), &AllowedBinds::default()).unwrap_err();
    assert_eq!((error.code, error.details["service"].as_str()), (ErrorCode::ValidationFailed, "web"));
}

#[test]
fn the_error_names_the_service_and_every_field_and_stays_short() {
    let mut shop = spec("shop", [("db", service(1)), ("web", service(1))]);
    for (name, service) in &mut shop.services {
        service.container.cap_add = (0..2_000).map(|number| format!("{name}{number}{}", "x".repeat(200))).collect();
        service.container.pid = Some("host".to_owned());
    }
    let by = requester("ci", Role::Deployer, false);
    let error = intent::authorize_host_access(&shop, &by, &AllowedBinds::default()).unwrap_err();
    assert_eq!((error.details["service"].as_str(), error.details["fields"].as_str()), ("db", "cap_add,pid"));
    assert!(error.message.contains("1 more") && error.message.len() < 1_000, "{error}");
    assert!(error.details["problems"].contains("\"web\"") && error.details["problems"].len() < 2_000);
}

#[test]
fn every_admitted_service_leaves_an_event_at_apply_and_at_rollback() {
    let world = World::new(&["a"]);
    let events = || {
        let admitted = |record: &&jaco_state::AuditRecord| record.event == "privileged_workload_admitted";
        let described = |record: &jaco_state::AuditRecord| {
            let field = |key: &str| record.payload.get(key).cloned().unwrap_or_default();
            format!("{} {} {} {}", field("deployment"), field("service"), field("identity"), field("fields"))
        };
        world.view().audit().filter(admitted).map(described).collect::<Vec<_>>()
    };
    let privileged = labeled(|container| {
        container.privileged = true;
        container.security_opt = vec!["apparmor=unconfined".to_owned()];
    });
    let with_host_access = labeled(|container| container.uts = Some("host".to_owned()));
    let harmless = labeled(|container| container.security_opt = vec!["no-new-privileges=true".to_owned()]);
    world.apply(spec("shop", [("a", privileged), ("b", with_host_access), ("c", harmless)]));
    assert_eq!(events(), ["shop a local privileged,security_opt", "shop b local uts"]);
    world.apply(spec("shop", [("c", service(1))]));
    assert_eq!(events().len(), 2, "nothing of it reaches the host any more");
    let by = requester("anna", Role::Admin, true);
    let back = intent::rollback(&world.view(), &deployment("shop"), None, &by, 7).unwrap();
    world.commit(back.transaction).unwrap();
    assert_eq!(events()[2..], ["shop a anna privileged,security_opt", "shop b anna uts"]);
}

#[test]
fn every_requester_may_bind_a_path_that_all_nodes_allow_and_each_node_checks_it_again() {
    let world = World::new(&["a", "b"]);
    let allow = |name: &str, paths: &[&str]| {
        let mut transaction = Transaction::new("test");
        let allowed_binds = paths.iter().map(|path| (*path).to_owned()).collect();
        transaction.put(Node { allowed_binds, ..node(name) });
        world.commit(transaction).unwrap();
    };
    let media = Mount::Bind {
        source: "/srv/media".to_owned(),
        target: "/media".to_owned(),
        read_only: false,
        create_host_path: false,
        propagation: None,
    };
    let mut web = service(1);
    web.container.mounts.push(media);
    let apply = |placement: Placement, permissions: Permissions| {
        let by = Requester::unscoped("ci", permissions);
        let spec = spec("shop", [("web", with_placement(web.clone(), placement))]);
        let applied = intent::apply(&world.view(), &ApplyRequest { requester: by, ..World::request(spec) });
        let applied = applied.map_err(|error| error.code)?;
        world.commit(applied.transaction).unwrap();
        let key = DeploymentRevision::key_of(&deployment("shop"), applied.revision);
        Ok(world.view().get::<DeploymentRevision>(&key).unwrap().limited_binds)
    };
    let deployer = Permissions { role: Role::Deployer, allows_privileged: false };
    allow("a", &["/srv/media"]);
    assert_eq!(apply(Placement::Spread, deployer), Err(ErrorCode::PrivilegeDenied), "it may come to run on b");
    assert_eq!(apply(hosts(&["a"]), deployer), Ok(true));
    allow("b", &["/srv/media", "/srv/books"]);
    assert_eq!(apply(Placement::Spread, deployer), Ok(true));
    assert_eq!(apply(Placement::Spread, Permissions::ALL), Ok(false));
}

#[test]
fn a_deployers_failed_update_does_not_roll_back_to_containers_with_host_access() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("web", labeled(|web| web.pid = Some("host".to_owned())))]));
    world.settle();
    let request = ApplyRequest {
        requester: requester("ci", Role::Deployer, false),
        ..World::request(spec("shop", [("web", service(1))]))
    };
    world.commit(intent::apply(&world.view(), &request).unwrap().transaction).unwrap();
    world.fail("shop-web-0");
    let state = world.view().get::<Rollout>("shop/web").unwrap().state;
    assert_eq!((world.deployment("shop").active_revision, state), (2, RolloutState::Paused));
}
