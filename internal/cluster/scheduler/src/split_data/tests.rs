//! Tests the errors and warnings for replica count changes.

use jaco_types::{Autoscale, DataOwner, ErrorCode, ReplicaIndex, VolumeName, VolumeSpec};

use super::*;
use crate::tests::{World, node_id, service, spec, with_volume};

fn shop(image: &str, replicas: u32, change: impl FnOnce(&mut ServiceSpec, &mut VolumeSpec)) -> DeploymentSpec {
    let (mut db, mut volume) = (with_volume(service(replicas)), VolumeSpec::default());
    db.container.image = image.to_owned();
    change(&mut db, &mut volume);
    DeploymentSpec { volumes: [(VolumeName::new("data").unwrap(), volume)].into(), ..spec("shop", [("db", db)]) }
}

fn plain(image: &str, replicas: u32) -> DeploymentSpec {
    shop(image, replicas, |_, _| {})
}

/// Applies a spec and reports its volumes as written.
fn deploy(world: &World, spec: DeploymentSpec) {
    world.apply(spec);
    world.settle();
    for copy in world.view().list::<VolumeCopy>() {
        world.put(VolumeCopy { is_written: true, ..copy.clone() });
    }
}

fn running(spec: DeploymentSpec) -> World {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, spec);
    world
}

fn is_rejected(world: &World, spec: &DeploymentSpec) -> bool {
    check_split_database(&world.view(), spec).inspect_err(|error| assert_eq!(error.code, ErrorCode::Conflict)).is_err()
}

fn warnings(world: &World, spec: &DeploymentSpec) -> String {
    scaling_warnings(&world.view(), spec).join("\n")
}

#[test]
fn a_database_cannot_be_scaled_up_autoscaled_or_made_global() {
    let world = running(plain("postgres:17", 1));
    let autoscaled = shop("postgres:17", 1, |db, _| db.autoscale = Some(Autoscale { max: 3, ..Default::default() }));
    let global = shop("postgres:17", 0, |db, _| db.placement = Placement::Global);
    for grown in [plain("postgres:17", 2), autoscaled, global] {
        assert!(is_rejected(&world, &grown));
        assert!(!warnings(&world, &grown).contains("Replica.Index"), "a placeholder would rename the volume");
    }
    assert!(!is_rejected(&world, &plain("postgres:18", 1)));
}

#[test]
fn a_database_is_known_by_its_image_or_its_directory() {
    let at = |image, path: &str, replicas| {
        shop(image, replicas, |db, _| {
            let Mount::Volume { target, .. } = &mut db.container.mounts[0] else { unreachable!() };
            *target = path.to_owned();
        })
    };
    for (image, path, is_database) in [
        ("registry.test:5000/library/mariadb:11", "/data", true),
        ("redis@sha256:0123", "/data", true),
        ("own-db:1", "/var/lib/postgresql/data", true),
        ("postgres-exporter:1", "/data", false),
        ("app:1", "/var/lib/mysql-files", false),
    ] {
        let world = running(at(image, path, 1));
        assert_eq!(is_rejected(&world, &at(image, path, 2)), is_database, "{image}");
        assert!(
            warnings(&world, &at(image, path, 2)).contains("On any other node, the volume starts empty"),
            "{image}"
        );
    }
}

#[test]
fn scaling_to_zero_or_renaming_does_not_bypass_the_check() {
    let world = running(plain("postgres:17", 1));
    let mut renamed = plain("postgres:17", 2);
    renamed.services = renamed.services.into_values().map(|db| ("postgres".parse().unwrap(), db)).collect();
    assert!(is_rejected(&world, &renamed));
    deploy(&world, plain("postgres:17", 0));
    assert!(is_rejected(&world, &plain("postgres:17", 2)));
}

#[test]
fn a_returning_global_service_and_a_cache_are_not_rejected() {
    let global = || shop("redis:8", 0, |db, _| db.placement = Placement::Global);
    let world = running(global());
    deploy(&world, plain("redis:8", 0));
    assert!(!is_rejected(&world, &global()));
    let cache = |replicas| shop("redis:8", replicas, |db, _| db.reschedule = Reschedule::Always);
    assert!(!is_rejected(&running(cache(1)), &cache(2)));
}

#[test]
fn a_volume_that_only_the_image_declares_counts() {
    let bare = |replicas| shop("postgres:17", replicas, |db, _| db.container.mounts.clear());
    let world = running(bare(1));
    assert!(!is_rejected(&world, &bare(2)));
    let owner = DataOwner::of_volume("db".parse().unwrap(), ReplicaIndex::Index(0), "/var/lib/postgresql/data");
    let copy = VolumeCopy::unnamed("e".repeat(64), node_id("a"), "shop".parse().unwrap(), owner).attached();
    world.put(VolumeCopy { is_written: true, ..copy });
    assert!(is_rejected(&world, &bare(2)));
}

#[test]
fn placeholders_are_recommended_only_for_a_new_database_and_allow_growth() {
    let numbered =
        |replicas| shop("etcd:3", replicas, |_, volume| volume.literal_name = Some("etcd-{{.Task.Slot}}".into()));
    let world = World::current(&["a", "b", "c"]);
    assert!(!is_rejected(&world, &plain("etcd:3", 3)));
    assert!(warnings(&world, &plain("etcd:3", 3)).contains("{{ .Replica.Index }}"));
    assert!(!warnings(&world, &plain("app:1", 3)).contains("Replica.Index"));
    assert_eq!(warnings(&world, &numbered(3)), "");
    deploy(&world, numbered(1));
    assert!(!is_rejected(&world, &numbered(3)));
    assert!(warnings(&world, &numbered(3)).starts_with("each new replica of db starts with no data"));
}

#[test]
fn a_deployment_with_several_replicas_is_left_alone_until_it_grows_or_shrinks() {
    let world = running(plain("postgres:17", 2));
    for replicas in [0, 2] {
        let changed = plain("postgres:17", replicas);
        assert_eq!((is_rejected(&world, &changed), warnings(&world, &changed)), (false, String::new()), "{replicas}");
    }
    assert!(!is_rejected(&world, &plain("postgres:17", 4)));
    assert!(warnings(&world, &plain("postgres:17", 4)).contains("use the same files"));
    let shrunk = warnings(&world, &plain("postgres:17", 1));
    assert!(
        shrunk.starts_with("no replica of db will see the data in shop/data on b;") && !shrunk.contains('\n'),
        "{shrunk}"
    );
}

#[test]
fn a_second_service_does_not_run_a_database_on_the_same_files() {
    let with_second = |change: fn(&mut ServiceSpec)| {
        let mut spec = plain("postgres:17", 1);
        let mut second = spec.services["db"].clone();
        change(&mut second);
        spec.services.insert("another".parse().unwrap(), second);
        spec
    };
    let (world, duplicates) = (running(plain("postgres:17", 1)), with_second(|_| {}));
    assert!(is_rejected(&world, &duplicates));
    assert!(!is_rejected(&world, &with_second(|backup| backup.container.command = Some(vec!["pg_basebackup".into()]))));
    let new = World::current(&["a"]);
    assert!(
        !is_rejected(&new, &duplicates)
            && warnings(&new, &duplicates).starts_with("another and db run the same database")
    );
    deploy(&world, duplicates.clone());
    assert!(!is_rejected(&world, &duplicates) && warnings(&world, &duplicates).is_empty(), "it runs already");
}

#[test]
fn duplicate_databases_are_detected_in_either_name_order() {
    for name in ["another", "other"] {
        let mut spec = plain("redis:7", 1);
        let world = running(spec.clone());
        let mut duplicate = ServiceSpec { reschedule: Reschedule::Always, ..spec.services["db"].clone() };
        duplicate.container.mounts.push(duplicate.container.mounts[0].clone());
        let Mount::Volume { source, target, .. } = &mut duplicate.container.mounts[1] else { unreachable!() };
        (*source, *target) = ("dumps".parse().unwrap(), "/dumps".to_owned());
        spec.services.insert(name.parse().unwrap(), duplicate);
        assert!(is_rejected(&world, &spec), "{name}");
    }
}

#[test]
fn a_disposable_duplicate_does_not_hide_one_that_keeps_its_data() {
    let mut spec = plain("postgres:17", 1);
    let expendable = ServiceSpec { reschedule: Reschedule::Always, ..spec.services["db"].clone() };
    spec.services.insert("cache".parse().unwrap(), expendable.clone());
    let world = running(spec.clone());
    spec.services.insert("third".parse().unwrap(), expendable);
    assert!(is_rejected(&world, &spec));
}

#[test]
fn duplicates_are_detected_by_their_data_and_not_by_a_shared_dump_directory() {
    let are_duplicates = |volume_name: Option<&str>, change: fn(&mut ServiceSpec, &str)| {
        let mut spec = shop("postgres:17", 1, |_, volume| volume.literal_name = volume_name.map(str::to_owned));
        spec.services.insert("another".parse().unwrap(), spec.services["db"].clone());
        spec.services.iter_mut().for_each(|(name, service)| change(service, name.as_str()));
        warnings(&World::current(&["a"]), &spec).contains("run the same database")
    };
    assert!(are_duplicates(Some("db-{{.Replica.Index}}"), |_, _| {}));
    assert!(are_duplicates(None, |service, _| {
        let target = "/var/lib/postgresql/data".to_owned();
        service.container.mounts.push(Mount::Anonymous { target, read_only: false });
    }));
    assert!(!are_duplicates(None, |service, _| {
        let target = "/var/lib/postgresql/data".to_owned();
        service.container.mounts.push(Mount::Tmpfs(jaco_types::TmpfsMount { target, ..Default::default() }));
    }));
    assert!(!are_duplicates(Some("db-{{.Replica.Service}}"), |_, _| {}));
    assert!(!are_duplicates(None, |service, name| {
        let mut own = service.container.mounts[0].clone();
        let Mount::Volume { source, target, .. } = &mut own else { unreachable!() };
        (*source, *target) = (name.parse().unwrap(), "/var/lib/postgresql/data".to_owned());
        service.container.mounts.push(own);
    }));
}
