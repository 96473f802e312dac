use jaco_runtime::engine::ProcessState;

use super::*;

fn container() -> Container {
    let labels = [
        (label::REPLICA_ID, "shop-web-0"),
        ("traefik.basicauth", "admin:PLANTED"),
        ("jaco.io/note", "PLANTED"),
        ("jaco.password", "PLANTED"),
    ];
    Container {
        image_id: String::new(),
        id: "abc".into(),
        name: "shop-web-0".into(),
        labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        image: "web:1".into(),
        created_at_ms: 1,
        state: ProcessState::Exited,
        health: None,
        last_health_at_ms: None,
        exit_code: 127,
        oom_killed: false,
        error: "exec: \"--password=PLANTED\": executable file not found".into(),
        started_at_ms: Some(2),
        finished_at_ms: Some(3),
        stop_grace: None,
        networks: [("jaco_shop__default".to_owned(), None)].into(),
        network_namespace: String::new(),
        resolv_conf: None,
        namespace_peers: Vec::new(),
        sources: Default::default(),
        anonymous_volumes: Default::default(),
        has_volumes_from: false,
        has_log: true,
        unmounted_volumes: Default::default(),
        tty: false,
        health_output: "PLANTED".into(),
        last_log: "PLANTED".into(),
        files: Default::default(),
    }
}

#[test]
fn container_description_contains_only_jaco_fields() {
    let described = describe(&container());
    assert!(!described.to_string().contains("PLANTED"), "{described:#}");
    assert_eq!(described["labels"][label::REPLICA_ID], "shop-web-0");
    assert_eq!((&described["state"], &described["exit_code"]), (&"exited".into(), &127.into()));
    assert_eq!(described["has_start_error"], true);
}

#[test]
fn large_file_is_truncated_with_a_note() {
    let large = file("log.jsonl", vec![b'x'; MAX_FILE_BYTES + 5]);
    assert!(large.data.len() < MAX_FILE_BYTES + 100 && large.data.ends_with(b"(truncated)\n"));
    assert_eq!(file("a", b"b".to_vec()).data, b"b");
}

#[test]
fn the_machine_is_described() {
    let described = host(Path::new("/"));
    assert!(described["kernel"].is_string() && described["processors"].is_number(), "{described:#}");
    assert!(described["data_disk"]["bytes"].as_u64().is_some_and(|bytes| bytes > 0), "{described:#}");
}
