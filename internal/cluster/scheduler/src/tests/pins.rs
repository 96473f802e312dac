//! Tests when a tag is resolved again, what happens to a pinned digest if that fails, and that replicas are placed
//! where their image can run.

use intent::{Lookups, PinMode};
use jaco_types::{ImageInfo, PullPolicy};

use super::copies::{placed, shop};
use super::*;

fn image(digest: &str, architectures: &[&str]) -> Result<ImageInfo, String> {
    Ok(ImageInfo {
        digest: digest.to_owned(),
        architectures: architectures.iter().map(|name| name.to_string()).collect(),
    })
}

fn unreachable_registry() -> Result<ImageInfo, String> {
    Err("no such host".to_owned())
}

/// Returns a service's digest and image configuration. The digest `pg17.2` represents that Postgres version, and the
/// configuration of `unread` is unknown.
pub(super) fn config(service: &ServiceSpec) -> (String, Result<ImageConfig, String>) {
    let digest = service.container.digest.clone().unwrap();
    let major = digest.strip_prefix("pg").and_then(|version| version.split('.').next());
    let environment = Vec::from_iter(major.map(|major| format!("PG_MAJOR={major}")));
    let config = if digest == "unread" {
        Err("no such host".into())
    } else {
        Ok(ImageConfig { environment, ..Default::default() })
    };
    (digest, config)
}

/// Applies a spec while every tag resolves to this response. Returns the digests of its services, and the warnings.
fn apply(
    world: &World,
    pinning: PinMode,
    mut spec: DeploymentSpec,
    response: &Result<ImageInfo, String>,
) -> Result<(String, Vec<UserError>), UserError> {
    let view = world.view();
    let lookups = Lookups::from_iter(pinning.tags(&view, &spec).into_iter().map(|tag| (tag, response.clone())));
    let configs = pinning.images_to_compare(&view, &spec, &lookups).iter().map(config).collect();
    let mut warnings = pinning.pin(&view, &mut spec, &lookups, &configs)?;
    let changes = intent::image_changes(&view, &spec, &configs).into_iter();
    warnings.extend(changes.map(|change| UserError::new(ErrorCode::ValidationFailed, change.text)));
    let digests =
        Vec::from_iter(spec.services.values().map(|service| service.container.digest.as_deref().unwrap_or("-")));
    let digests = digests.join(" ");
    world.apply(spec);
    world.settle();
    Ok((digests, warnings))
}

fn web(pull_policy: PullPolicy) -> ServiceSpec {
    ServiceSpec { pull_policy, ..with_image(service(1), "app") }
}

fn edited(mut service: ServiceSpec) -> ServiceSpec {
    service.container.user = Some("web".to_owned());
    service
}

fn pinned_to_old(service: ServiceSpec) -> World {
    let world = World::current(&["a"]);
    apply(&world, PinMode::Pull, shop([("web", service)]), &image("old", &[])).unwrap();
    world
}

#[test]
fn a_tag_is_resolved_again_only_for_new_containers_or_on_request() {
    use PullPolicy::{Always, Missing, Never, PreferRemote};
    // The digests after an unchanged apply, scaling up, a changed setting, a restart, a restart of another service, and
    // --pull.
    for (policy, expected) in [
        (PreferRemote, "old old new new old new"),
        (Always, "new new new new old new"),
        (Missing, "old old old old old new"),
        (Never, "- - - - - -"),
    ] {
        let changes = [
            (PinMode::Apply, web(policy)),
            (PinMode::Apply, ServiceSpec { replicas: 3, ..web(policy) }),
            (PinMode::Apply, edited(web(policy))),
            (PinMode::Restart, ServiceSpec { restarts: 1, ..web(policy) }),
            (PinMode::Restart, web(policy)),
            (PinMode::Pull, web(policy)),
        ];
        let digests = changes.map(|(pinning, service)| {
            apply(&pinned_to_old(web(policy)), pinning, shop([("web", service)]), &image("new", &[])).unwrap().0
        });
        assert_eq!(digests.join(" "), expected, "{policy:?}");
    }
}

#[test]
fn an_apply_after_a_restart_keeps_the_pin() {
    let service = web(PullPolicy::PreferRemote);
    let world = pinned_to_old(ServiceSpec { restarts: 2, ..service.clone() });
    assert_eq!(apply(&world, PinMode::Apply, shop([("web", service)]), &image("new", &[])).unwrap().0, "old");
}

#[test]
fn nothing_is_pinned_below_the_feature_level_and_nothing_restarts_for_a_pin_above_it() {
    let spec = || shop([("web", web(PullPolicy::PreferRemote))]);
    assert_eq!(apply(&World::new(&["a"]), PinMode::Apply, spec(), &image("new", &[])).unwrap().0, "-");
    let upgraded = World::current(&["a"]);
    upgraded.apply(spec());
    assert_eq!(apply(&upgraded, PinMode::Apply, spec(), &image("new", &[])).unwrap().0, "-");
    let restarted = shop([("web", ServiceSpec { restarts: 1, ..web(PullPolicy::PreferRemote) })]);
    assert_eq!(apply(&upgraded, PinMode::Restart, restarted, &image("new", &[])).unwrap().0, "-");
}

#[test]
fn a_service_keeps_its_image_with_a_warning_if_the_registry_does_not_respond() {
    let service = web(PullPolicy::PreferRemote);
    for name in ["web", "renamed"] {
        let world = pinned_to_old(service.clone());
        let (digests, warnings) =
            apply(&world, PinMode::Apply, shop([(name, edited(service.clone()))]), &unreachable_registry()).unwrap();
        assert_eq!(digests, "old");
        assert!(warnings[0].message.ends_with("stays on old: no such host"), "{warnings:?}");
    }
    let world = pinned_to_old(service.clone());
    let rejected = apply(&world, PinMode::Pull, shop([("web", service.clone())]), &unreachable_registry()).unwrap_err();
    assert_eq!(rejected.code, ErrorCode::ImagePullFailed);
    let other_tag =
        apply(&world, PinMode::Apply, shop([("web", with_image(service, "app:2"))]), &unreachable_registry());
    let (digests, warnings) = other_tag.unwrap();
    assert!(digests == "-" && warnings[0].message.contains("its first pull"), "{digests} {warnings:?}");
    let unpinned = apply(
        &world,
        PinMode::Pull,
        shop([("web", with_image(web(PullPolicy::Missing), "app:2"))]),
        &unreachable_registry(),
    );
    assert_eq!(unpinned.unwrap_err().code, ErrorCode::ImagePullFailed);
}

#[test]
fn with_always_new_containers_never_fall_back_to_the_old_image() {
    let service = web(PullPolicy::Always);
    let world = pinned_to_old(service.clone());
    assert_eq!(
        apply(&world, PinMode::Apply, shop([("web", service.clone())]), &unreachable_registry()).unwrap().0,
        "old"
    );
    assert_eq!(
        apply(&world, PinMode::Apply, shop([("web", edited(service))]), &unreachable_registry()).unwrap().0,
        "-"
    );
}

#[test]
fn a_job_follows_the_tag_of_its_service_and_another_service_does_not() {
    let service = web(PullPolicy::PreferRemote);
    let job = ServiceSpec { replicas: 0, job: Some(Default::default()), ..service.clone() };
    let spec = |web: ServiceSpec| shop([("report", job.clone()), ("web", web), ("worker", service.clone())]);
    let world = World::current(&["a"]);
    apply(&world, PinMode::Apply, spec(service.clone()), &image("old", &[])).unwrap();
    assert_eq!(
        apply(&world, PinMode::Apply, spec(edited(service.clone())), &image("new", &[])).unwrap().0,
        "new new old"
    );
}

#[test]
fn a_migration_never_runs_a_newer_image_than_its_service() {
    let service = web(PullPolicy::PreferRemote);
    let of_web = jaco_types::JobSpec { copy_of: Some(service_name("web")), ..Default::default() };
    let job = ServiceSpec { replicas: 0, job: Some(of_web), ..service.clone() };
    let spec =
        |job: ServiceSpec, worker: ServiceSpec| shop([("migrate", job), ("web", service.clone()), ("worker", worker)]);
    for (changed, expected) in [
        (spec(edited(job.clone()), service.clone()), "old old old"),
        (spec(job.clone(), edited(service.clone())), "old old new"),
    ] {
        let world = World::current(&["a"]);
        apply(&world, PinMode::Apply, spec(job.clone(), service.clone()), &image("old", &[])).unwrap();
        assert_eq!(apply(&world, PinMode::Apply, changed, &image("new", &[])).unwrap().0, expected);
    }
}

#[test]
fn a_change_to_missing_gives_the_nodes_their_own_image_back() {
    let world = pinned_to_old(web(PullPolicy::PreferRemote));
    assert_eq!(
        apply(&world, PinMode::Apply, shop([("web", web(PullPolicy::Missing))]), &unreachable_registry()).unwrap().0,
        "-"
    );
}

#[test]
fn a_restart_during_a_rollback_takes_no_new_image() {
    let service = web(PullPolicy::PreferRemote);
    let world = pinned_to_old(service.clone());
    apply(&world, PinMode::Pull, shop([("web", service.clone())]), &image("new", &[])).unwrap();
    let back = intent::rollback(&world.view(), &deployment("shop"), Some(1), &Requester::local(), 5).unwrap();
    world.commit(back.transaction).unwrap();
    let restarted = shop([("web", ServiceSpec { restarts: 1, ..service })]);
    assert_eq!(apply(&world, PinMode::Restart, restarted, &image("new", &[])).unwrap().0, "old");
}

#[test]
fn an_image_for_an_emulator_gets_no_pin() {
    for (platform, expected) in [("linux/amd64", "new"), ("linux/arm64", "-")] {
        let (world, mut service) = (pinned_to_old(web(PullPolicy::PreferRemote)), web(PullPolicy::PreferRemote));
        world.put(Node { architecture: "amd64".to_owned(), ..node("a") });
        service.container.platform = Some(platform.to_owned());
        assert_eq!(apply(&world, PinMode::Apply, shop([("web", service)]), &image("new", &[])).unwrap().0, expected);
    }
}

#[test]
fn a_global_service_does_not_lose_a_node_to_a_new_image() {
    let world = mixed_cluster();
    let spec = || shop([("agent", with_placement(web(PullPolicy::PreferRemote), Placement::Global))]);
    apply(&world, PinMode::Apply, spec(), &image("old", &["amd64", "arm64"])).unwrap();
    let rejected = apply(&world, PinMode::Pull, spec(), &image("new", &["amd64"])).unwrap_err();
    assert!(rejected.message.contains("the service also runs on b"), "{rejected}");
}

fn mixed_cluster() -> World {
    let world = World::current(&["a", "b"]);
    for (name, architecture) in [("a", "amd64"), ("b", "arm64")] {
        world.put(Node { architecture: architecture.to_owned(), ..node(name) });
    }
    world
}

#[test]
fn replicas_go_only_to_nodes_that_run_their_image() {
    for (service, expected) in [
        (ServiceSpec { replicas: 2, ..web(PullPolicy::PreferRemote) }, vec!["web b", "web b"]),
        (with_placement(web(PullPolicy::PreferRemote), Placement::Global), vec!["web b"]),
    ] {
        let world = mixed_cluster();
        apply(&world, PinMode::Apply, shop([("web", service)]), &image("old", &["arm64", "s390x"])).unwrap();
        assert_eq!(placed(&world), expected);
    }
}

#[test]
fn an_image_that_no_node_can_run_is_rejected_unless_platform_is_set() {
    let (world, mut service) = (mixed_cluster(), web(PullPolicy::PreferRemote));
    let rejected = |service: &ServiceSpec, architecture| {
        apply(&world, PinMode::Apply, shop([("web", service.clone())]), &image("old", &[architecture])).err()
    };
    let expected = "is built for s390x, but the service's eligible nodes are amd64, arm64";
    assert!(rejected(&service, "s390x").unwrap().message.contains(expected));
    assert!(rejected(&with_placement(service.clone(), hosts(&["a"])), "arm64").is_some());
    service.container.platform = Some("linux/s390x".to_owned());
    assert_eq!(rejected(&service, "s390x"), None);
}

#[test]
fn an_image_that_does_not_run_where_the_data_is_does_not_take_the_service_down() {
    let (world, db) = (mixed_cluster(), with_volume(web(PullPolicy::PreferRemote)));
    apply(&world, PinMode::Apply, shop([("db", db.clone())]), &image("old", &["arm64"])).unwrap();
    let rejected = apply(&world, PinMode::Pull, shop([("db", db)]), &image("new", &["amd64"])).unwrap_err();
    assert!(rejected.message.contains("the service's data is on b"), "{rejected}");
    assert_eq!(placed(&world), ["db b"]);
}

fn push(world: &World, (tag, digest): (&str, &str), by: &jaco_types::Requester) {
    world.commit(intent::push_image(&world.view(), (tag, image(digest, &[]).unwrap()), by, 0).unwrap()).unwrap();
}

fn deployer(limit: &[&str]) -> jaco_types::Requester {
    let permissions = jaco_types::Permissions { role: jaco_types::Role::Deployer, allows_privileged: false };
    let deployments = jaco_types::DeploymentLimit::to(limit).unwrap_or_default();
    jaco_types::Requester { identity: format!("ci{}", limit.concat()), permissions, deployments }
}

#[test]
fn every_apply_takes_the_last_push_until_that_is_removed() {
    let (world, admin) = (pinned_to_old(web(PullPolicy::PreferRemote)), jaco_types::Requester::local());
    let applied = || apply(&world, PinMode::Apply, shop([("web", web(PullPolicy::PreferRemote))]), &image("new", &[]));
    for (tag, digest) in [("app", "one"), ("docker.io/library/app:latest", "two")] {
        push(&world, (tag, digest), &admin);
        assert_eq!(applied().unwrap().0, digest);
    }
    push(&world, ("app:other", "three"), &admin);
    assert_eq!(applied().unwrap().0, "two");
    let view = world.view();
    let expired = view.list::<jaco_types::PushedImage>().filter(|push| view.is_expired(push, u64::MAX));
    assert_eq!(Vec::from_iter(expired.map(|push| &push.digest)), ["three"]);
    assert!(intent::remove_image(&view, "app", &deployer(&[])).is_err());
    world.commit(intent::remove_image(&view, "app", &admin).unwrap()).unwrap();
    assert_eq!(applied().unwrap().0, "new");
}

#[test]
fn a_restart_takes_a_newer_push_for_its_own_service_only() {
    let (world, admin) = (World::current(&["a"]), jaco_types::Requester::local());
    push(&world, ("app", "one"), &admin);
    let both = shop([("a", web(PullPolicy::Never)), ("b", web(PullPolicy::Never))]);
    apply(&world, PinMode::Apply, both, &unreachable_registry()).unwrap();
    push(&world, ("app", "two"), &admin);
    let mut spec = world.view().active_spec(&"shop".parse().unwrap()).unwrap().clone();
    spec.services.get_mut("a").unwrap().restarts = 1;
    assert_eq!(apply(&world, PinMode::Restart, spec, &unreachable_registry()).unwrap().0, "two one");
}

#[test]
fn a_push_reaches_only_the_services_that_its_identity_could_apply() {
    let world = World::current(&["a"]);
    let mut on_host = web(PullPolicy::PreferRemote);
    on_host.container.cap_add = ["SYS_ADMIN".to_owned()].into();
    let spec = shop([("on-host", on_host), ("web", web(PullPolicy::PreferRemote))]);
    for (limit, expected) in [(&["blog"][..], "theirs theirs"), (&["shop"], "theirs pushed"), (&[], "theirs pushed")] {
        push(&world, ("app", "pushed"), &deployer(limit));
        assert_eq!(apply(&world, PinMode::Apply, spec.clone(), &image("theirs", &[])).unwrap().0, expected);
    }
    let result = intent::authorize_image_names(&World::current(&["a"]).view(), &spec, &deployer(&["shop"]));
    assert!(result.is_ok());
    let other = World::current(&["a"]);
    push(&other, ("app", "pushed"), &deployer(&[]));
    let result = intent::authorize_image_names(&other.view(), &spec, &deployer(&["shop"])).unwrap_err();
    assert_eq!(result.code, jaco_types::ErrorCode::PermissionDenied);
}

#[test]
fn a_revoked_token_leaves_only_the_pushes_that_were_deployed() {
    let (world, ci) = (World::current(&["a"]), deployer(&[]));
    let (identity, hash) = (ci.identity.parse().unwrap(), "0".repeat(64));
    let (role, deployments, certificate_keys) = (ci.permissions.role, Default::default(), Default::default());
    let token = intent::NewToken { identity, hash, role, allows_privileged: false, deployments, certificate_keys };
    world.commit(intent::issue_token(&world.view(), token, 0, &jaco_types::Requester::local()).unwrap()).unwrap();
    push(&world, ("app", "deployed"), &ci);
    apply(&world, PinMode::Apply, shop([("web", web(PullPolicy::Never))]), &unreachable_registry()).unwrap();
    push(&world, ("postgres", "waiting"), &ci);
    world.commit(intent::revoke_token(&world.view(), &ci.identity, 0, "local").unwrap().0).unwrap();
    assert_eq!(Vec::from_iter(world.view().list::<jaco_types::PushedImage>().map(|push| &push.digest)), ["deployed"]);
}

#[test]
fn a_digest_pinned_at_first_pull_restarts_nothing_and_survives_a_registry_outage() {
    let (world, service) = (World::current(&["a"]), web(PullPolicy::PreferRemote));
    let applied = |service| apply(&world, PinMode::Apply, shop([("web", service)]), &unreachable_registry()).unwrap().0;
    applied(service.clone());
    let (deployment, name, digest) = ("shop".parse().unwrap(), "web".parse().unwrap(), "first".to_owned());
    world.put(jaco_types::LatePin { deployment, service: name, spec_hash: service.hash(), digest });
    assert_eq!([applied(service.clone()), applied(edited(service))], ["-", "first"]);
}

#[test]
fn a_database_follows_its_tag_to_another_major_version_only_when_asked() {
    let db = |policy| with_volume(web(policy));
    let usual = db(PullPolicy::PreferRemote);
    let restarted = ServiceSpec { restarts: 1, ..usual.clone() };
    let held = "keeps its current one";
    for (pinning, service, tag, expected, expected_message) in [
        (PinMode::Restart, restarted.clone(), "pg18.0", "pg17.1", held),
        (PinMode::Apply, edited(usual.clone()), "pg18.0", "pg17.1", "from 17 to 18"),
        (PinMode::Apply, edited(usual.clone()), "unread", "pg17.1", "could not be compared"),
        (PinMode::Restart, restarted, "pg17.2", "pg17.2", "has data and gets a different image"),
        (
            PinMode::Pull,
            usual.clone(),
            "pg18.0",
            "pg18.0",
            "gets a different image for app; the new image changes the major version",
        ),
        (PinMode::Apply, db(PullPolicy::Always), "pg18.0", "pg18.0", "from 17 to 18"),
        (PinMode::Apply, with_image(usual.clone(), "app:18"), "pg18.0", "pg18.0", "from 17 to 18"),
    ] {
        let world = World::current(&["a"]);
        assert_eq!(apply(&world, PinMode::Apply, shop([("db", usual.clone())]), &image("pg17.1", &[])).unwrap().1, []);
        let (digests, warnings) = apply(&world, pinning, shop([("db", service)]), &image(tag, &[])).unwrap();
        assert!(
            digests == expected && warnings.len() == 1 && warnings[0].message.contains(expected_message),
            "{digests} {warnings:?}"
        );
    }
}

#[test]
fn the_services_and_jobs_with_the_pin_of_a_database_stay_with_it() {
    let spec = |edit: fn(ServiceSpec) -> ServiceSpec| {
        let app = edit(web(PullPolicy::PreferRemote));
        let job = Some(JobSpec { copy_of: Some(service_name("db")), ..Default::default() });
        let dump = ServiceSpec { job, replicas: 0, ..app.clone() };
        shop([("client", app.clone()), ("db", with_volume(app)), ("dump", dump)])
    };
    let world = World::current(&["a"]);
    apply(&world, PinMode::Apply, spec(|service| service), &image("pg17", &[])).unwrap();
    assert_eq!(apply(&world, PinMode::Apply, spec(edited), &image("pg18", &[])).unwrap().0, "pg17 pg17 pg17");
}

#[test]
fn only_a_database_keeps_its_image_when_the_new_one_cannot_be_read() {
    for (name, expected) in [("app", "unread"), ("mariadb", "old")] {
        let service = with_volume(with_image(web(PullPolicy::PreferRemote), name));
        let world = pinned_to_old(service.clone());
        let (digests, warnings) =
            apply(&world, PinMode::Apply, shop([("web", edited(service))]), &image("unread", &[])).unwrap();
        assert!(digests == expected && warnings[0].message.contains("could not be compared"), "{digests} {warnings:?}");
    }
}

#[test]
fn a_renamed_database_keeps_its_major_version() {
    for policy in [PullPolicy::PreferRemote, PullPolicy::Missing] {
        let (world, db) = (World::current(&["a"]), with_volume(web(policy)));
        apply(&world, PinMode::Pull, shop([("db", db.clone())]), &image("pg16.1", &[])).unwrap();
        let copy = world.view().list::<VolumeCopy>().next().unwrap().clone();
        world.put(VolumeCopy { is_written: true, ..copy });
        let (digest, _) = apply(&world, PinMode::Apply, shop([("postgres", db)]), &image("pg17.0", &[])).unwrap();
        assert_eq!(digest, "pg16.1", "{policy:?}");
    }
}

#[test]
fn a_database_with_a_floating_tag_has_a_pin_also_with_the_policy_missing() {
    let db = |policy| shop([("db", with_volume(with_image(web(policy), "postgres")))]);
    for first in [PullPolicy::Missing, PullPolicy::PreferRemote] {
        let world = World::current(&["a"]);
        apply(&world, PinMode::Apply, db(first), &image("pg15", &[])).unwrap();
        assert_eq!(
            apply(&world, PinMode::Apply, db(PullPolicy::Missing), &image("pg16", &[])).unwrap(),
            ("pg15".into(), vec![])
        );
    }
    // It may already be running any version, so the registry's digest must not be pinned.
    let world = World::current(&["a"]);
    for response in [unreachable_registry(), image("pg16", &[])] {
        let (digest, warnings) = apply(&world, PinMode::Apply, db(PullPolicy::Missing), &response).unwrap();
        assert!(
            digest == "-" && warnings.len() == 1 && warnings[0].message.contains("has no pinned digest"),
            "{digest} {warnings:?}"
        );
    }
}

#[test]
fn with_the_policy_missing_data_from_outside_stays_on_the_image_of_its_node() {
    let mut spec = shop([("db", with_volume(with_image(web(PullPolicy::Missing), "postgres")))]);
    let external = jaco_types::VolumeSpec { external: true, ..Default::default() };
    spec.volumes.insert("data".parse().unwrap(), external);
    let (digest, warnings) = apply(&World::current(&["a"]), PinMode::Apply, spec, &image("pg16", &[])).unwrap();
    assert!(digest == "-" && warnings[0].message.contains("has no pinned digest"), "{digest} {warnings:?}");
}

#[test]
fn a_service_with_data_that_loses_its_pin_is_announced() {
    let world = pinned_to_old(with_volume(web(PullPolicy::PreferRemote)));
    let (_, warnings) =
        apply(&world, PinMode::Apply, shop([("web", with_volume(web(PullPolicy::Never)))]), &unreachable_registry())
            .unwrap();
    assert!(warnings[0].message.contains("may get a different image"), "{warnings:?}");
}

#[test]
fn a_built_database_takes_another_major_version_only_with_pull() {
    let built = |digest: &str| {
        let mut db = with_volume(web(PullPolicy::PreferRemote));
        (db.image_source, db.container.digest) = (jaco_types::ImageSource::Cluster, Some(digest.to_owned()));
        shop([("db", ServiceSpec { built_from: Some(digest.to_owned()), ..db })])
    };
    let world = World::current(&["a"]);
    for digest in ["pg15.1", "pg15.2", "pg15.2"] {
        apply(&world, PinMode::Apply, built(digest), &unreachable_registry()).unwrap();
    }
    let unread = apply(&world, PinMode::Apply, built("unread"), &unreachable_registry()).unwrap_err();
    assert!(unread.message.contains("could not be compared"), "{unread}");
    let rejected = apply(&world, PinMode::Apply, built("pg16.1"), &unreachable_registry()).unwrap_err();
    assert!(rejected.message.contains("from 15 to 16") && rejected.message.contains("--pull"), "{rejected}");
    assert_eq!(apply(&world, PinMode::Pull, built("pg16.1"), &unreachable_registry()).unwrap().0, "pg16.1");
}

#[test]
fn another_path_for_the_data_is_announced() {
    let warnings = |change: fn(&mut ServiceSpec)| {
        let mut db = with_volume(web(PullPolicy::PreferRemote));
        let world = pinned_to_old(db.clone());
        change(&mut db);
        format!("{:?}", apply(&world, PinMode::Apply, shop([("web", db)]), &image("old", &[])).unwrap().1)
    };
    fn mount_at(db: &mut ServiceSpec, path: &str) {
        let Mount::Volume { target, .. } = &mut db.container.mounts[0] else { unreachable!() };
        *target = path.to_owned();
    }
    assert!(
        warnings(|db| mount_at(db, "/var")).contains("moves the data mount from /data to /var, so it may not find")
    );
    assert!(
        warnings(|db| drop(db.container.environment.insert("PGDATA".into(), "/data/pg".into())))
            .contains("changes PGDATA, so it may not find")
    );
    assert_eq!(warnings(|db| mount_at(db, "/data/")), "[]");
}
