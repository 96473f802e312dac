use std::time::Duration;

use super::*;

fn send_with_body(engine: &mut Engine, line: &str, body: &Value) -> ApiResponse {
    engine.reply(&ApiRequest::new(line, body.to_string().as_bytes()), UNIX_EPOCH + Duration::from_secs(100))
}

fn send(engine: &mut Engine, line: &str) -> ApiResponse {
    send_with_body(engine, line, &Value::Null)
}

fn document(response: ApiResponse) -> Value {
    match response {
        ApiResponse::Found(found) => found,
        other => panic!("no document: {other:?}"),
    }
}

/// Creates and starts a container, and returns its ID.
fn run(engine: &mut Engine, name: &str, body: &Value) -> String {
    let created =
        document(send_with_body(engine, &format!("POST /v1.47/containers/create?name={name} HTTP/1.1"), body));
    assert_eq!(send(engine, &format!("POST /v1.47/containers/{name}/start")), ApiResponse::Done);
    created["Id"].as_str().unwrap().to_owned()
}

#[test]
fn a_container_has_its_address_and_an_event_for_each_step_of_its_life() {
    let mut engine = Engine::new(1);
    let endpoints = json!({ "EndpointsConfig": { "net": { "IPAMConfig": { "IPv4Address": "10.244.0.7" } } } });
    let id = run(&mut engine, "web", &json!({ "Healthcheck": {}, "NetworkingConfig": endpoints }));
    let found = document(send(&mut engine, &format!("GET /containers/{id}/json")));
    assert_eq!(found["NetworkSettings"]["Networks"]["net"]["IPAddress"], "10.244.0.7");
    assert_eq!(found["State"]["Health"]["Status"], "healthy");
    assert_eq!(send_with_body(&mut engine, "POST /containers/create?name=web", &json!({})), name_conflict("web"));

    assert_eq!(send(&mut engine, "POST /containers/web/rename?name=web.old"), ApiResponse::Done);
    assert_eq!(send(&mut engine, "POST /containers/web.old/stop?t=10"), ApiResponse::Done);
    assert_eq!(document(send(&mut engine, "GET /containers/web.old/json"))["State"]["Status"], "exited");
    assert_eq!(send(&mut engine, "DELETE /containers/web.old?force=true"), ApiResponse::Done);
    assert_eq!(send(&mut engine, "GET /containers/web.old/json"), not_found("container", "web.old"));
    let action = |line: &String| serde_json::from_str::<Value>(line).unwrap()["Action"].clone();
    let actions: Value = engine.events().iter().map(action).collect();
    assert_eq!(actions, json!(["create", "start", "health_status: healthy", "rename", "die", "stop", "destroy"]));
}

#[test]
fn a_running_container_has_a_namespace_of_its_own() {
    let mut engine = Engine::new(1);
    run(&mut engine, "a", &json!({}));
    run(&mut engine, "b", &json!({}));
    send(&mut engine, "POST /containers/a/stop");
    run(&mut engine, "c", &json!({}));
    let namespaces: Vec<Option<usize>> = engine.containers.iter().map(Container::namespace).collect();
    assert_eq!(namespaces, [None, Some(1), Some(0)]);
    assert_eq!(engine.running(), 2);
}

#[test]
fn a_list_has_only_what_its_filters_select() {
    let mut engine = Engine::new(1);
    run(&mut engine, "a", &json!({ "Labels": { "of": "us" } }));
    run(&mut engine, "b", &json!({ "Labels": { "of": "them" } }));
    let mut count = |filters: &str| {
        let encoded: String = form_urlencoded::byte_serialize(filters.as_bytes()).collect();
        let listed = document(send(&mut engine, &format!("GET /containers/json?all=true&filters={encoded}")));
        listed.as_array().unwrap().len()
    };
    assert_eq!(count(""), 2);
    assert_eq!(count(r#"{"label":["of"]}"#), 2);
    assert_eq!(count(r#"{"label":["of=us"]}"#), 1);
    assert_eq!(count(r#"{"label":["other"]}"#), 0);
    assert_eq!(count(r#"{"volume":["data"]}"#), 0);
}

#[test]
fn an_unknown_call_has_one_name_for_all_containers() {
    let mut engine = Engine::new(1);
    let line = format!("POST /v1.47/containers/{}/pause HTTP/1.1", run(&mut engine, "a", &json!({})));
    assert_eq!(send(&mut engine, &line), ApiResponse::Unknown);
    assert_eq!(ApiRequest::new(&line, &[]).kind(), "POST /containers/ID/pause");
}
