//! Tests the read-only commands.

use jaco_proto::v1::{AuditEvent, DeploymentStatus, ReplicaState, StateChange};
use serde_json::{Value, json};

use crate::fake::{Fake, audit_event, state};
use crate::run::{jaco, jaco_at, run};

#[test]
fn status_in_all_three_formats() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    let end = run(&mut jaco_at(&fake.socket(), &["status"]));
    assert!(end.code == 0 && end.stderr.is_empty(), "{end:?}");
    for part in [
        "Deployments:\n",
        "\nReplicas:\n",
        "\nRoutes:\n",
        "shop         5          4          ACTIVE",
        "shop-web-0   RUNNING",
    ] {
        assert!(end.stdout.contains(part), "{part:?} in {}", end.stdout);
    }
    let json = run(&mut jaco_at(&fake.socket(), &["status", "-o", "json"])).json();
    assert_eq!(json["deployments"][0]["status"], "active");
    let yaml = run(&mut jaco_at(&fake.socket(), &["status", "--format", "yaml"]));
    let value: Value = serde_saphyr::from_str(&yaml.stdout).unwrap();
    assert_eq!(value, json);
}

#[test]
fn lists_are_never_null() {
    let fake = Fake::start();
    for what in ["deployments", "replicas", "routes"] {
        assert_eq!(run(&mut jaco_at(&fake.socket(), &["get", what, "-o", "json"])).json(), json!([]), "{what}");
    }
}

#[test]
fn the_socket_comes_from_the_flag_or_the_environment() {
    let fake = Fake::start();
    let socket = fake.socket();
    let path = socket.to_str().unwrap();
    assert_eq!(run(&mut jaco(&["cluster", "status", "--socket", path])).code, 0);
    assert_eq!(run(&mut jaco(&["--socket", path, "cluster", "status"])).code, 0);
    assert_eq!(run(jaco(&["cluster", "status", "--socket", path]).env("JACO_SOCKET", "/nonexistent")).code, 0);
}

#[test]
fn node_commands() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["node", "status"]));
    assert!(end.stdout.contains("Node:      n1\n") && end.stdout.contains("Status:    READY\n"), "{end:?}");
    let json = run(&mut jaco_at(&fake.socket(), &["node", "log-level", "debug", "-o", "json"])).json();
    assert_eq!(json, json!({"hostname": "n1", "level": "debug"}));
}

#[test]
fn quiet_prints_the_essential() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    assert_eq!(run(&mut jaco_at(&fake.socket(), &["get", "replicas", "-q"])).stdout, "shop-web-0\n");
}

#[test]
fn the_audit_log_is_an_array_a_table_and_never_null() {
    let fake = Fake::start();
    for (format, nothing) in [("json", "[]\n"), ("yaml", "[]\n")] {
        let end = run(&mut jaco_at(&fake.socket(), &["audit", "-o", format]));
        assert_eq!((end.code, end.stdout.as_str(), end.stderr.as_str()), (0, nothing, ""));
    }
    let end = run(&mut jaco_at(&fake.socket(), &["audit"]));
    assert_eq!((end.code, end.stdout.as_str()), (0, "TS   TYPE   IDENTITY   RAFT_INDEX   PAYLOAD\n"));
    let event = audit_event(7, "apply", &[("revision", "3"), ("deployment", "shop")]);
    fake.script.audit.lock().unwrap().push(event);
    let end = run(&mut jaco_at(&fake.socket(), &["audit", "--type", "Apply,node_down"]));
    assert_eq!(
        end.stdout.lines().last().unwrap(),
        "2023-11-14T22:13:20Z   APPLY   local      7            deployment=shop revision=3"
    );
    assert_eq!(fake.script.audit_requests.lock().unwrap().last().unwrap().types, ["apply", "node_down"]);
    let json = run(&mut jaco_at(&fake.socket(), &["audit", "-o", "json"])).json();
    let expected = serde_json::json!([{
        "type": "apply",
        "identity": "local",
        "ts": "2023-11-14T22:13:20Z",
        "raft_index": 7,
        "payload": {"deployment": "shop", "revision": "3"},
    }]);
    assert_eq!(json, expected);
}

#[test]
fn an_unknown_audit_type_is_a_usage_error_that_names_it() {
    let end = run(&mut jaco(&["audit", "--type", "apply,aplly", "-o", "json"]));
    let error = end.error();
    assert_eq!((end.code, &error["code"]), (2, &"usage".into()));
    assert!(error["message"].as_str().unwrap().contains("aplly"), "{error}");
}

#[test]
fn top_shows_nodes_and_the_busiest_replicas_first() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["top"]));
    assert_eq!(
        end.stdout,
        "NODE   CPU         MEMORY           NET IN    NET OUT\n\
         n1     0.50 of 2   1.0GB of 4.0GB   1.5kB/s   0B/s\n\
         n2     no answer   -                -         -\n\n\
         REPLICA      CPU    MEMORY            NET IN    NET OUT   HOST\n\
         shop-web-1   0.40   20.0MB of 4.0GB   1.5kB/s   0B/s      n1\n\
         shop-web-0   0.01   20.0MB of 4.0GB   1.5kB/s   0B/s      n1\n",
        "{end:?}"
    );
    let json = run(&mut jaco_at(&fake.socket(), &["top", "--nodes", "-o", "json"])).json();
    assert_eq!((&json["nodes"][0]["processors"], &json["replicas"]), (&json!(0.5), &json!([])));
    // In piped output, a watch prints each state in turn until the timeout.
    let end = run(&mut jaco_at(&fake.socket(), &["top", "-w", "--timeout", "2500ms"]));
    assert!(end.code == 8 && end.stdout.matches("---\nNODE").count() == 1, "{end:?}");
}

#[test]
fn events_come_from_the_audit_log_and_from_replicas() {
    let fake = Fake::start();
    let mut status = state(DeploymentStatus::Active, ReplicaState::Running);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64;
    let change = |state: ReplicaState, code: Option<&str>, ago| StateChange {
        state: state.into(),
        code: code.map(str::to_owned),
        at_ms: now - ago,
    };
    status.replicas[0].state_history = vec![
        change(ReplicaState::Pulling, None, 4_000_000),
        change(ReplicaState::Failed, Some("container_exited"), 3000),
        change(ReplicaState::Running, None, 1000),
    ];
    fake.script.change(status);
    let applied = AuditEvent {
        ts_ms: now - 2000,
        ..audit_event(7, "rollout_aborted", &[("deployment", "shop"), ("service", "db")])
    };
    let node_down = AuditEvent { ts_ms: now - 500, ..audit_event(9, "node_down", &[("hostname", "n2")]) };
    let of_db = [("deployment", "shop"), ("service", "db"), ("replica_id", "shop-db-0")];
    let killed = AuditEvent { ts_ms: now - 700, ..audit_event(8, "oom_killed", &of_db) };
    *fake.script.audit.lock().unwrap() = vec![applied, killed, node_down];
    let events = |arguments: &[&str]| -> Vec<String> {
        let json = run(&mut jaco_at(&fake.socket(), arguments)).json();
        let text =
            |event: &Value| format!("{} {}", event["object"].as_str().unwrap(), event["event"].as_str().unwrap());
        json.as_array().unwrap().iter().map(text).collect()
    };
    let all =
        ["shop-web-0 failed", "shop rollout_aborted", "shop-web-0 running", "shop-db-0 oom_killed", "n2 node_down"];
    assert_eq!(events(&["events", "-o", "json"]), all);
    assert_eq!(events(&["events", "shop", "-o", "json"]), all[..4]);
    assert_eq!(events(&["events", "shop/web", "-o", "json"]), all[..3]);
    let end = run(&mut jaco_at(&fake.socket(), &["events", "shop"]));
    assert!(end.stdout.contains("FAILED") && end.stdout.contains("container_exited on "), "{end:?}");
    let end = run(&mut jaco_at(&fake.socket(), &["events", "-f", "--timeout", "1s"]));
    assert!(end.code == 8 && end.stdout.lines().count() == all.len(), "each is told once: {end:?}");
}
