//! Tests which Docker Compose volumes block a first apply.

use jaco_state::Store;
use jaco_testkit::{cluster_store, deployment_spec, service, service_name};
use jaco_types::{DeploymentLimit, Mount, NodeId, VolumeCopy, VolumeName, Writer};

use super::missed::counterpart;
use super::objection::described;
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
fn only_a_volume_that_a_service_would_miss_counts() {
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
fn an_apply_goes_on_only_with_a_choice_and_after_the_copy() {
    let cluster = cluster_store(&["a"]);
    let objection = |choice: ComposeData, volumes: &[ComposeVolume]| {
        let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
        objection(&cluster.store.view(), &notes(), &request, volumes).unwrap_or_default()
    };
    let stopped = [named("pgdata")];
    let running = [ComposeVolume { is_in_use: true, ..named("pgdata") }];
    assert_eq!(objection(ComposeData::Unspecified, &[]) + &objection(ComposeData::Leave, &running), "");
    assert!(
        objection(ComposeData::Unspecified, &stopped).contains("notes_pgdata on a. Stop its containers and apply with")
    );
    assert!(objection(ComposeData::Copy, &[]).contains("no node has a volume of the compose project notes"));
    assert!(objection(ComposeData::Copy, &stopped).contains("no copy"));
    cluster.write(|transaction| _ = transaction.put(record())).unwrap();
    assert!(objection(ComposeData::Copy, &running).contains("`docker compose -p notes stop`"));
    assert_eq!(objection(ComposeData::Copy, &stopped), "");
    assert!(objection(ComposeData::Leave, &stopped).contains("earlier data"), "it would not start empty");

    let writers = [Writer { deployment: notes().name, service: service_name("db"), number: 0 }].into();
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, ..record() })).unwrap();
    assert!(
        objection(ComposeData::Copy, &stopped).contains("`jaco volume remove notes/pgdata --node a`"),
        "it would start on that"
    );
    assert_eq!(objection(ComposeData::Unspecified, &stopped), "");
}

#[test]
fn only_the_data_that_is_in_the_way_is_named_for_removal() {
    let cluster = cluster_store(&["a"]);
    let volumes = [named("pgdata"), named("uploads")];
    let writers = [Writer { deployment: notes().name, service: service_name("db"), number: 0 }].into();
    let fresh = VolumeCopy { volume: "jaco_notes_uploads".into(), source: "uploads".into(), ..record() };
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, ..record() }).put(fresh)).unwrap();
    let request = v1::ApplyRequest { compose_data: ComposeData::Copy.into(), ..Default::default() };
    let text = objection(&cluster.store.view(), &notes(), &request, &volumes).unwrap();
    assert!(text.ends_with("delete it with `jaco volume remove notes/pgdata --node a`"), "{text}");
}

#[test]
fn a_silent_node_stops_a_copy_and_an_apply_beside_data_that_it_has_reported() {
    let cluster = cluster_store(&["a"]);
    let spec = DeploymentSpec { volumes: [(VolumeName::new("pgdata").unwrap(), Default::default())].into(), ..notes() };
    let outcome = |choice: ComposeData| {
        let view = cluster.store.view();
        let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
        match about_silent_node(&view, &spec, &request, view.list::<Node>().next().unwrap()) {
            Ok(None) => "goes on",
            Ok(Some(_)) => "warns",
            Err(_) => "refuses",
        }
    };
    let choices = [ComposeData::Copy, ComposeData::Unspecified, ComposeData::Leave];
    assert_eq!(choices.map(outcome), ["refuses", "warns", "goes on"]);
    let report =
        HostPaths { node: NodeId(1), exists: Default::default(), compose_projects: [store_key("notes")].into() };
    cluster.write(|transaction| _ = transaction.put(report)).unwrap();
    assert_eq!(choices.map(outcome), ["refuses", "refuses", "goes on"]);
}

fn with_fixed_name(deployment: &str, external: bool) -> DeploymentSpec {
    let fixed = jaco_types::VolumeSpec { literal_name: Some("pg".into()), external, ..Default::default() };
    let volumes = [(VolumeName::new("pgdata").unwrap(), fixed)].into();
    DeploymentSpec { name: jaco_testkit::deployment_name(deployment), volumes, ..notes() }
}

#[test]
fn a_volume_that_compose_has_under_its_fixed_name_is_copied_beside_that() {
    let mut spec = with_fixed_name("notes", false);
    let key = VolumeName::new("pgdata").unwrap();
    fixed_names::make_way(&mut spec, "notes_pgdata");
    assert_eq!(spec.engine_volume(&key), "pg");
    let found = ComposeVolume { name: "pg".into(), ..named("pgdata") };
    fixed_names::make_way(&mut spec, "pg");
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
        let missed = missed(&mut spec, &projects, found.iter().map(volume).collect());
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
    let projects = projects(&spec, &request);
    let volumes = missed(&mut spec, &projects, found.to_vec());
    objection(&view, &spec, &request, &volumes).unwrap_or_else(|| format!("copies {}", described(&volumes)))
}

#[test]
fn the_projects_own_volume_goes_before_one_of_the_same_name_on_another_node() {
    assert_eq!(copy("", &[on("a", "blog", "pg"), on("b", "notes", "pg")]), "copies pg on b");
}

#[test]
fn a_copy_asks_whose_a_volume_is_on_a_node_where_the_project_has_no_other() {
    let of_others = [on("a", "older", "pg"), on("b", "wiki", "pg")];
    let refusal = copy("", &of_others);
    assert!(refusal.contains("pg on a for the project older, pg on b for the project wiki"), "{refusal}");
    assert!(refusal.contains("COMPOSE_PROJECT_NAME"), "{refusal}");
    assert_eq!(copy("older", &of_others), "copies pg on a");

    let beside_stale = [on("a", "older", "pg"), on("b", "notes", "notes_pgdata")];
    assert!(copy("", &beside_stale).contains("pg on a for the project older"), "either may be the live one");
    assert_eq!(copy("older", &beside_stale), "copies pg on a");
}

#[test]
fn no_choice_starts_on_the_data_of_another_deployment_and_only_that_of_a_deleted_one_is_named_for_removal() {
    let cluster = cluster_store(&["a"]);
    let mut spec = with_fixed_name("notes", false);
    let of_compose = ComposeVolume { name: "pg".into(), ..named("pgdata") };
    let found = missed(&mut spec, &[], vec![("a".into(), of_compose)]);
    let mut blog = with_fixed_name("blog", false);
    fixed_names::make_way(&mut blog, "pg");
    let writers = [Writer { deployment: blog.name.clone(), service: service_name("db"), number: 0 }].into();
    let copy = VolumeCopy::of_spec(&blog, &VolumeName::new("pgdata").unwrap(), NodeId(1));
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, is_written: true, ..copy })).unwrap();
    let check = |offers_removal: bool| {
        for choice in [ComposeData::Unspecified, ComposeData::Copy, ComposeData::Leave] {
            let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
            let text = objection(&cluster.store.view(), &spec, &request, &found).unwrap_or_default();
            assert!(text.contains("deployment blog") && text.contains("external"), "{choice:?}: {text}");
            assert_eq!(text.contains("`jaco volume remove blog/pg --node a`"), offers_removal, "{text}");
        }
    };
    check(true);
    cluster.write(|transaction| jaco_testkit::deployed(blog).put_into(transaction)).unwrap();
    check(false);
}

#[test]
fn later_applies_keep_to_the_copy() {
    let cluster = cluster_store(&["a"]);
    let key = VolumeName::new("pgdata").unwrap();
    let mounted = |deployment, external| {
        let mut spec = with_fixed_name(deployment, external);
        follow_fixed_names(&cluster.store.view(), &mut spec, &DeploymentLimit::default());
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
fn a_volume_in_which_another_deployment_has_data_is_not_left() {
    let cluster = cluster_store(&["a"]);
    let mut spec = with_fixed_name("notes", false);
    let found = [ComposeVolume { name: "pg".into(), ..named("pgdata") }];
    fixed_names::make_way(&mut spec, "pg");
    let used = VolumeCopy::of_spec(&with_fixed_name("other", true), &VolumeName::new("pgdata").unwrap(), NodeId(1));
    cluster.write(|transaction| _ = transaction.put(used)).unwrap();
    for choice in [ComposeData::Unspecified, ComposeData::Copy, ComposeData::Leave] {
        let request = v1::ApplyRequest { compose_data: choice.into(), ..Default::default() };
        let text = objection(&cluster.store.view(), &spec, &request, &found).unwrap();
        assert!(text.starts_with("another deployment has used compose's volume pg on a"), "{choice:?}: {text}");
    }
}

#[test]
fn the_warning_about_a_followed_volume_names_its_deployment_to_those_who_may_reach_that() {
    let cluster = cluster_store(&["a"]);
    cluster.write(|transaction| _ = transaction.put(VolumeCopy { volume: "jaco-own-pg".into(), ..record() })).unwrap();
    let names_it = |limit: DeploymentLimit| {
        let remarks = follow_fixed_names(&cluster.store.view(), &mut with_fixed_name("late", true), &limit);
        remarks[0].message.contains("the deployment notes")
    };
    assert_eq!([DeploymentLimit::default(), DeploymentLimit::to(&["late"]).unwrap()].map(names_it), [true, false]);
}

#[test]
fn a_copy_names_what_starts_empty_and_what_it_passes_over() {
    let mut spec = notes();
    let projects = ["folder".into(), "notes".into()];
    let anonymous = ["/cache", "/spool"].map(|target| Mount::Anonymous { target: target.into(), read_only: false });
    spec.services.get_mut(&service_name("db")).unwrap().container.mounts.extend(anonymous);
    let cache =
        ComposeVolume { project: "folder".into(), service: "db".into(), path: "/cache".into(), ..Default::default() };
    let found = vec![("a".into(), cache), on("b", "notes", "notes_pgdata")];
    let taken = missed(&mut spec, &projects, found.clone());
    let empty = without_data(&cluster_store(&["a", "b"]).store.view(), &spec, &taken);
    let text = about_the_rest(&empty, &passed_over(&spec, &projects, found, &taken)).unwrap();
    assert!(text.contains("start empty: /spool of service db, pgdata;"), "{text}");
    assert!(text.contains("are not copied: notes_pgdata on b."), "{text}");
}

#[test]
fn of_a_project_on_two_nodes_only_that_of_the_named_node_is_copied() {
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
        let findings = Findings { own: own.to_vec(), ..Default::default() };
        let found = judge(&view, &jaco_types::Requester::local(), &mut notes(), &request, findings);
        found.map_or_else(|error| error.message, |found| format!("copies {}", described(&found.volumes)))
    };
    for own in [[on("a", "notes", "notes_pgdata"), on("b", "notes", "notes_pgdata")], [anonymous("a"), anonymous("b")]]
    {
        assert!(outcome(&own, "").contains("`--compose-node NODE`"), "{}", outcome(&own, ""));
        let copies = outcome(&own, "b");
        assert!(copies.starts_with("copies") && copies.ends_with(" on b") && !copies.contains(','), "{copies}");
        assert!(outcome(&own, "c").contains("no node"), "{}", outcome(&own, "c"));
    }
}
