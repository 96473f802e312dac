//! Lists the targets, firing alerts and silences. Does no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Alert, AlertSilence, AlertState, AlertTarget, CLUSTER_KEY};

use crate::silence::Silences;

/// Returns the alert list. The host name in each target's URL is included only if `with_hosts` is set, because with
/// some notification providers it is secret.
pub fn list(view: &View, with_hosts: bool, now_ms: u64) -> v1::AlertList {
    let state = view.get::<AlertState>(CLUSTER_KEY);
    let silences = Silences::of(view, now_ms);
    let target = |target: &AlertTarget| v1::AlertTarget {
        name: target.name.clone(),
        service: target.service.clone(),
        host: if with_hosts { target.host.clone() } else { String::new() },
        added_at_ms: target.added_at_ms,
        failure: failure(state, target).unwrap_or_default(),
    };
    let alert = |alert: &Alert| v1::Alert {
        kind: alert.kind.clone(),
        subject: alert.subject.clone(),
        is_critical: alert.is_critical,
        what: alert.what.clone(),
        since_ms: alert.since_ms,
        told: view
            .list::<AlertTarget>()
            .filter(|target| alert.told.contains_key(&target.id()))
            .map(|target| target.name.clone())
            .collect(),
        is_silenced: silences.cover(alert),
    };
    let silence = |AlertSilence { subject, until_ms, identity }| v1::AlertSilence { subject, until_ms, identity };
    let firing = state.into_iter().flat_map(|state| state.alerts.values()).filter(|alert| alert.ended_at_ms.is_none());
    v1::AlertList {
        targets: view.list().map(target).collect(),
        alerts: firing.map(alert).collect(),
        silences: view
            .list::<AlertSilence>()
            .filter(|silence| silence.until_ms > now_ms)
            .cloned()
            .map(silence)
            .collect(),
    }
}

/// Returns why the last delivery to the target failed. If the leader has not yet recorded the latest `jaco alert test`
/// in `state.failures`, that test's result is used instead.
fn failure(state: Option<&AlertState>, target: &AlertTarget) -> Option<String> {
    let processed = state.and_then(|state| state.tests.get(&target.id()));
    match target.last_test.as_ref().filter(|test| processed != Some(&test.number)) {
        Some(test) => test.failure.clone(),
        None => Some(state?.failures.get(&target.id())?.reason.clone()),
    }
}
