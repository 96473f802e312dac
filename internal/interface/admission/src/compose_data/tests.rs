//! Tests which Docker Compose volumes block a first apply.

use jaco_state::Store;
use jaco_testkit::{cluster_store, deployment_spec, service, service_name};
use jaco_types::{DeploymentLimit, Mount, NodeId, VolumeCopy, VolumeName, Writer};

use super::conflicts::describe;
use super::matching::counterpart;
use super::*;

fn notes() -> DeploymentSpec {
    let mut db = service("db:1", 1);
    let source = VolumeName::new("pgdata").unwrap();
    db.container.mounts.push(Mount::Volume {
        source,
        target: "/data".into(),
        read_only: false,
        nocopy: false,
        subpath: None,
    });
    deployment_spec("notes", [("db", db)])
}

fn named(key: &str) -> ComposeVolume {
    let copy =
        Some(v1::VolumeOnNode { engine_name: format!("jaco_notes_{key}"), host: "a".into(), ..Default::default() });
    ComposeVolume { project: "notes".into(), name: format!("notes_{key}"), key: key.into(), copy, ..Default::default() }
}

fn record() -> VolumeCopy {
    VolumeCopy { is_written: true, ..VolumeCopy::of_spec(&notes(), &VolumeName::new("pgdata").unwrap(), NodeId(1)) }
}

#[test]
fn only_a_volume_that_a_service_would_mount_counts() {
    let counts = |volume: ComposeVolume| counterpart(&notes(), &volume).is_some();
    assert_eq!([named("pgdata"), named("dropped")].map(counts), [true, false]);
    let anonymous = |service: &str, number, path: &str| ComposeVolume {
        service: service.into(),
        number,
        path: path.into(),
        ..Default::default()
    };
    let cases = [
        anonymous("db", 0, "/cache"),
        anonymous("db", 1, "/cache"),
        anonymous("db", 0, "/data/"),
        anonymous("old", 0, "/cache"),
    ];
    assert_eq!(cases.map(counts), [true, false, false, false]);
}

#[test]
fn an_apply_proceeds_only_with_a_choice_and_after_the_copy() {
    let cluster = cluster_store(&["a"]);
    let conflict = |choice: ComposeData, volumes: &[ComposeVolume]| {
        let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
        find_conflict(&cluster.store.view(), &notes(), &request, volumes).unwrap_or_default()
    };
    let stopped = [named("pgdata")];
    let running = [ComposeVolume { is_in_use: true, ..named("pgdata") }];
    assert_eq!(conflict(ComposeData::Unspecified, &[]) + &conflict(ComposeData::Leave, &running), "");
    assert!(
        conflict(ComposeData::Unspecified, &stopped)
            .contains("notes_pgdata on a. To migrate it, stop the Compose containers and apply with")
    );
    assert!(conflict(ComposeData::Copy, &[]).contains("no node has volumes of the Compose project notes"));
    assert!(conflict(ComposeData::Copy, &stopped).contains("have not been copied yet"));
    cluster.write(|transaction| _ = transaction.put(record())).unwrap();
    assert!(conflict(ComposeData::Copy, &running).contains("`docker compose -p notes stop`"));
    assert_eq!(conflict(ComposeData::Copy, &stopped), "");
    assert!(
        conflict(ComposeData::Leave, &stopped).contains("data from an earlier copy or deployment"),
        "it would not start empty"
    );

    let writers = [Writer { deployment: notes().name, service: service_name("db"), number: 0 }].into();
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, ..record() })).unwrap();
    assert!(
        conflict(ComposeData::Copy, &stopped).contains("`jaco volume remove notes/pgdata --node a`"),
        "it would start on that"
    );
    assert_eq!(conflict(ComposeData::Unspecified, &stopped), "");
}

#[test]
fn only_conflicting_data_is_suggested_for_removal() {
    let cluster = cluster_store(&["a"]);
    let volumes = [named("pgdata"), named("uploads")];
    let writers = [Writer { deployment: notes().name, service: service_name("db"), number: 0 }].into();
    let fresh = VolumeCopy { volume: "jaco_notes_uploads".into(), source: "uploads".into(), ..record() };
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, ..record() }).put(fresh)).unwrap();
    let request = v1::ApplyRequest { compose_data: ComposeData::Copy.into(), ..Default::default() };
    let text = find_conflict(&cluster.store.view(), &notes(), &request, &volumes).unwrap();
    assert!(text.ends_with("delete it with `jaco volume remove notes/pgdata --node a`"), "{text}");
}

#[test]
fn an_unresponsive_node_blocks_a_copy_and_an_apply_if_it_reported_data() {
    let cluster = cluster_store(&["a"]);
    let spec = DeploymentSpec { volumes: [(VolumeName::new("pgdata").unwrap(), Default::default())].into(), ..notes() };
    let outcome = |choice: ComposeData| {
        let view = cluster.store.view();
        let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
        match check_unresponsive_node(&view, &spec, &request, view.list::<Node>().next().unwrap()) {
            Ok(None) => "goes on",
            Ok(Some(_)) => "warns",
            Err(_) => "refuses",
        }
    };
    let choices = [ComposeData::Copy, ComposeData::Unspecified, ComposeData::Leave];
    assert_eq!(choices.map(outcome), ["refuses", "warns", "goes on"]);
    let report =
        HostPaths { node: NodeId(1), exists: Default::default(), compose_projects: Some([store_key("notes")].into()) };
    cluster.write(|transaction| _ = transaction.put(report)).unwrap();
    assert_eq!(choices.map(outcome), ["refuses", "refuses", "goes on"]);
}

fn with_fixed_name(deployment: &str, external: bool) -> DeploymentSpec {
    let fixed = jaco_types::VolumeSpec { literal_name: Some("pg".into()), external, ..Default::default() };
    let volumes = [(VolumeName::new("pgdata").unwrap(), fixed)].into();
    DeploymentSpec { name: jaco_testkit::deployment_name(deployment), volumes, ..notes() }
}

#[test]
fn a_compose_volume_with_a_fixed_name_is_copied_under_a_prefixed_name() {
    let mut spec = with_fixed_name("notes", false);
    let key = VolumeName::new("pgdata").unwrap();
    fixed_names::rename_conflicting(&mut spec, "notes_pgdata");
    assert_eq!(spec.engine_volume(&key), "pg");
    let found = ComposeVolume { name: "pg".into(), ..named("pgdata") };
    fixed_names::rename_conflicting(&mut spec, "pg");
    assert_eq!((counterpart(&spec, &found).unwrap().as_str(), spec.volume_source(&key)), ("jaco-own-pg", "pg"));
}

#[test]
fn a_fixed_name_counts_under_any_key_and_in_either_project() {
    let missed = |found: &[(&str, &str, &str)]| {
        let volume = |&(project, key, name): &(&str, &str, &str)| {
            let volume =
                ComposeVolume { project: project.into(), key: key.into(), name: name.into(), ..Default::default() };
            ("a".to_owned(), ComposeVolume { service: "db".into(), path: "/cache".into(), ..volume })
        };
        let mut spec = with_fixed_name("notes", false);
        let projects = ["folder".into(), "notes".into()];
        let missed = volumes_to_copy(&mut spec, &projects, found.iter().map(volume).collect());
        Vec::from_iter(missed.into_iter().map(|volume| volume.name))
    };
    assert_eq!(missed(&[("folder", "old-key", "pg")]), ["pg"]);
    assert_eq!(missed(&[("folder", "old-key", "pg"), ("notes", "", "anonymous")]), ["pg", "anonymous"]);
    assert_eq!(missed(&[("older", "old-key", "pg")]), ["pg"]);
    assert_eq!(missed(&[("folder", "", "anonymous"), ("notes", "pgdata", "pg")]), ["anonymous", "pg"]);
    assert_eq!(missed(&[("folder", "pgdata", "folder_pgdata")]), ["folder_pgdata"], "the name is newer than the data");
    assert_eq!(
        missed(&[("folder", "pgdata", "folder_pgdata"), ("folder", "old-key", "pg")]),
        ["pg"],
        "compose mounts that"
    );
}

/// Returns a project's volume with the key `pgdata` on a host.
fn on(host: &str, project: &str, name: &str) -> (String, ComposeVolume) {
    (host.to_owned(), ComposeVolume { project: project.into(), name: name.into(), ..named("pgdata") })
}

/// Returns what `--copy-compose-data` does for a volume with `name: pg`.
fn copy(compose_project: &str, found: &[(String, ComposeVolume)]) -> String {
    let request = v1::ApplyRequest {
        compose_data: ComposeData::Copy.into(),
        compose_project: compose_project.into(),
        dry_run: true,
        ..Default::default()
    };
    let view = cluster_store(&["a", "b"]).store.view();
    let mut spec = with_fixed_name("notes", false);
    let projects = candidate_projects(&spec, &request);
    let volumes = volumes_to_copy(&mut spec, &projects, found.to_vec());
    find_conflict(&view, &spec, &request, &volumes).unwrap_or_else(|| format!("copies {}", describe(&volumes)))
}

#[test]
fn the_projects_own_volume_wins_over_one_with_the_same_name_on_another_node() {
    assert_eq!(copy("", &[on("a", "blog", "pg"), on("b", "notes", "pg")]), "copies pg on b");
}

#[test]
fn a_copy_asks_for_the_project_name_if_the_node_has_no_other_project_volume() {
    let of_others = [on("a", "older", "pg"), on("b", "wiki", "pg")];
    let error = copy("", &of_others);
    assert!(error.contains("pg on a in project older, pg on b in project wiki"), "{error}");
    assert!(error.contains("COMPOSE_PROJECT_NAME"), "{error}");
    assert_eq!(copy("older", &of_others), "copies pg on a");

    let beside_stale = [on("a", "older", "pg"), on("b", "notes", "notes_pgdata")];
    assert!(copy("", &beside_stale).contains("pg on a in project older"), "either may be the live one");
    assert_eq!(copy("older", &beside_stale), "copies pg on a");
}

#[test]
fn another_deployments_data_blocks_every_choice_and_is_removable_only_if_deleted() {
    let cluster = cluster_store(&["a"]);
    let mut spec = with_fixed_name("notes", false);
    let compose_volume = ComposeVolume { name: "pg".into(), ..named("pgdata") };
    let found = volumes_to_copy(&mut spec, &[], vec![("a".into(), compose_volume)]);
    let mut blog = with_fixed_name("blog", false);
    fixed_names::rename_conflicting(&mut blog, "pg");
    let writers = [Writer { deployment: blog.name.clone(), service: service_name("db"), number: 0 }].into();
    let copy = VolumeCopy::of_spec(&blog, &VolumeName::new("pgdata").unwrap(), NodeId(1));
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, is_written: true, ..copy })).unwrap();
    let check = |offers_removal: bool| {
        for choice in [ComposeData::Unspecified, ComposeData::Copy, ComposeData::Leave] {
            let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
            let text = find_conflict(&cluster.store.view(), &spec, &request, &found).unwrap_or_default();
            assert!(text.contains("deployment blog") && text.contains("external"), "{choice:?}: {text}");
            assert_eq!(text.contains("`jaco volume remove blog/pg --node a`"), offers_removal, "{text}");
        }
    };
    check(true);
    cluster.write(|transaction| jaco_testkit::deployed(blog).put_into(transaction)).unwrap();
    check(false);
}

#[test]
fn later_applies_keep_using_the_copy() {
    let cluster = cluster_store(&["a"]);
    let key = VolumeName::new("pgdata").unwrap();
    let mounted = |deployment, external| {
        let mut spec = with_fixed_name(deployment, external);
        apply_volume_renames(&cluster.store.view(), &mut spec, &DeploymentLimit::default());
        spec.engine_volume(&key)
    };
    assert_eq!(mounted("notes", false), "pg");
    let early = VolumeCopy::of_spec(&with_fixed_name("notes", true), &key, NodeId(1));
    let copy = VolumeCopy { volume: "jaco-own-pg".into(), ..record() };
    cluster.write(|transaction| _ = transaction.put(copy).put(early)).unwrap();
    assert_eq!([mounted("notes", false), mounted("late", true)], ["jaco-own-pg"; 2]);
    assert_eq!(mounted("notes", true), "jaco-own-pg", "its record of compose's volume is from before the copy");
}

#[test]
fn a_compose_volume_that_another_deployment_uses_blocks_the_apply() {
    let cluster = cluster_store(&["a"]);
    let mut spec = with_fixed_name("notes", false);
    let found = [ComposeVolume { name: "pg".into(), ..named("pgdata") }];
    fixed_names::rename_conflicting(&mut spec, "pg");
    let used = VolumeCopy::of_spec(&with_fixed_name("other", true), &VolumeName::new("pgdata").unwrap(), NodeId(1));
    cluster.write(|transaction| _ = transaction.put(used)).unwrap();
    for choice in [ComposeData::Unspecified, ComposeData::Copy, ComposeData::Leave] {
        let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
        let text = find_conflict(&cluster.store.view(), &spec, &request, &found).unwrap();
        assert!(text.starts_with("another deployment has used the Compose volume pg on a"), "{choice:?}: {text}");
    }
}

#[test]
fn the_renamed_volume_warning_names_the_deployment_only_if_it_is_in_scope() {
    let cluster = cluster_store(&["a"]);
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { volume: "jaco-own-pg".into(), ..record() })).unwrap();
    let names_it = |limit: DeploymentLimit| {
        let remarks = apply_volume_renames(&cluster.store.view(), &mut with_fixed_name("late", true), &limit);
        remarks[0].message.contains("the deployment notes")
    };
    assert_eq!([DeploymentLimit::default(), DeploymentLimit::to(&["late"]).unwrap()].map(names_it), [true, false]);
}

#[test]
fn a_copy_lists_the_volumes_that_start_empty_and_those_it_skips() {
    let mut spec = notes();
    let projects = ["folder".into(), "notes".into()];
    let anonymous = ["/cache", "/spool"].map(|target| Mount::Anonymous { target: target.into(), read_only: false });
    spec.services.get_mut(&service_name("db")).unwrap().container.mounts.extend(anonymous);
    let cache =
        ComposeVolume { project: "folder".into(), service: "db".into(), path: "/cache".into(), ..Default::default() };
    let found = vec![("a".into(), cache), on("b", "notes", "notes_pgdata")];
    let taken = volumes_to_copy(&mut spec, &projects, found.clone());
    let empty = without_data(&cluster_store(&["a", "b"]).store.view(), &spec, &taken);
    let text = uncopied_warning(&empty, &unmatched_volumes(&spec, &projects, found, &taken)).unwrap();
    assert!(text.contains("start empty: /spool of service db, pgdata;"), "{text}");
    assert!(text.contains("are not copied: notes_pgdata on b."), "{text}");
}

#[test]
fn a_project_on_two_nodes_is_copied_only_from_the_selected_node() {
    let anonymous = |host: &str| {
        let project = "notes".into();
        let service = "db".into();
        let path = "/cache".into();
        let name = format!("0f{host}");
        (host.to_owned(), ComposeVolume { project, service, path, name, ..Default::default() })
    };
    let outcome = |own: &[(String, ComposeVolume)], node: &str| {
        let compose_data = ComposeData::Copy.into();
        let compose_node = node.to_owned();
        let request = v1::ApplyRequest { compose_data, compose_node, dry_run: true, ..Default::default() };
        let view = cluster_store(&["a", "b"]).store.view();
        let findings = Findings { project_volumes: own.to_vec(), ..Default::default() };
        let found = evaluate(&view, &jaco_types::Requester::local(), &mut notes(), &request, findings);
        found.map_or_else(|error| error.message, |found| format!("copies {}", describe(&found.volumes)))
    };
    for own in [[on("a", "notes", "notes_pgdata"), on("b", "notes", "notes_pgdata")], [anonymous("a"), anonymous("b")]]
    {
        assert!(outcome(&own, "").contains("`--compose-node NODE`"), "{}", outcome(&own, ""));
        let copies = outcome(&own, "b");
        assert!(copies.starts_with("copies") && copies.ends_with(" on b") && !copies.contains(','), "{copies}");
        assert!(outcome(&own, "c").contains("no node"), "{}", outcome(&own, "c"));
    }
}
