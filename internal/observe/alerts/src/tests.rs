//! Tests alerting in one process, and provides the targets and messages for the notifier tests.

mod commands;
mod rig;
mod sending;
mod tracking;

use jaco_proto::v1::AddAlertTargetRequest;
use jaco_types::{Alert, UserError};

use crate::message::{Message, Notice, Stage};
use crate::target::Target;

fn add_request(service: &str, url: &str) -> AddAlertTargetRequest {
    AddAlertTargetRequest { name: service.into(), service: service.into(), url: url.into(), ..Default::default() }
}

pub(crate) fn target(
    service: &str,
    url: &str,
    change: impl FnOnce(&mut AddAlertTargetRequest),
) -> Result<Target, UserError> {
    let mut request = add_request(service, url);
    change(&mut request);
    Ok(Target::check(&request)?)
}

pub(crate) fn mail_target(url: &str) -> Result<Target, UserError> {
    target("mail", url, |request| (request.from, request.to) = ("jaco@a.test".into(), vec!["Ops <ops@a.test>".into()]))
}

/// Returns a message with `count` firing alerts that have this text.
pub(crate) fn message(what: &str, count: usize) -> Message {
    let alert = Alert {
        kind: "node_down".into(),
        subject: "c".into(),
        is_critical: true,
        what: what.into(),
        advice: "start it".into(),
        since_ms: 1000,
        effects: [("replicas_missing:db".into(), "db lacks".into())].into(),
        ..Alert::default()
    };
    let notices = vec![Notice { key: "node_down:c".into(), stage: Stage::Firing, alert }; count];
    Message { cluster: "prod".into(), is_restored: false, sender: "a".into(), notices }
}

#[test]
fn a_container_runtime_error_is_in_the_body_but_not_in_the_title() {
    let runc = "OCI runtime create failed: runc create failed: exec: nope: executable file not found";
    for layers in ["", "failed to create task for container: failed to create shim task: "] {
        let failed = message(&format!("shop-web-0 failed: {layers}{runc}"), 1);
        assert_eq!(failed.title(), "[prod] shop-web-0 failed: container runtime error");
        assert!(failed.text(usize::MAX, str::len).contains(runc));
    }
}
