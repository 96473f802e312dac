//! Builds the fake daemon's default responses.

use jaco_proto::v1::*;

/// Returns the response for revision 5 of `shop`, attempt 8, at index 90.
pub fn apply_response() -> ApplyResponse {
    ApplyResponse {
        compose_volumes: Vec::new(),
        converting_volumes: Vec::new(),
        knows_compose_data: true,
        needed_builds: Vec::new(),
        knows_builds: true,
        preview: None,
        deployment: "shop".into(),
        applied_revision: 5,
        previous_revision: Some(4),
        changed: true,
        diff: Some(Diff { adds: vec![DiffItem { kind: "service".into(), name: "web".into() }], ..Diff::default() }),
        remarks: Vec::new(),
        index: 90,
        attempt: 8,
    }
}

/// Returns the status of `shop` with one replica.
pub fn state(status: DeploymentStatus, replica: ReplicaState) -> StatusResponse {
    StatusResponse {
        deployments: vec![Deployment {
            name: "shop".into(),
            applied_revision: 5,
            previous_revision: Some(4),
            status: status.into(),
            attempt: 8,
            ..Deployment::default()
        }],
        replicas: vec![Replica {
            id: "shop-web-0".into(),
            deployment: "shop".into(),
            service: "web".into(),
            index: "0".into(),
            state: replica.into(),
            host: "n1".into(),
            image: "web:1".into(),
            revision: 5,
            spec_current: true,
            attempt: 8,
            ..Replica::default()
        }],
        index: 90,
        ..StatusResponse::default()
    }
}

/// The CA fingerprint.
pub const FINGERPRINT: &str = "abababababababababababababababababababababababababababababababab";

/// Returns the cluster's only node.
pub fn member() -> NodeInfo {
    NodeInfo {
        hostname: "n1".into(),
        address: "10.0.0.1".into(),
        grpc_address: "10.0.0.1:7000".into(),
        status: NodeState::Joining.into(),
        suffrage: Suffrage::Voter.into(),
        version: "0.0.1".into(),
        ..NodeInfo::default()
    }
}

/// Returns a log line.
pub fn line(text: &str) -> LogsResponse {
    let line = LogLine {
        replica_id: "shop-web-0".into(),
        host: "n1".into(),
        stream: "stdout".into(),
        ts_ms: 1_700_000_000_000,
        line: text.into(),
        ..LogLine::default()
    };
    LogsResponse { event: Some(logs_response::Event::Line(line)) }
}

/// Returns an audit event at this Raft index.
pub fn audit_event(raft_index: u64, kind: &str, payload: &[(&str, &str)]) -> AuditEvent {
    AuditEvent {
        r#type: kind.into(),
        identity: "local".into(),
        ts_ms: 1_700_000_000_000,
        raft_index,
        sequence: 0,
        payload: payload.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
    }
}
