//! Decides which alerts a silence covers, and validates its *subject*: what it silences, such as a node, a deployment
//! or a problem kind. Does no I/O.

use jaco_problems::Kind;
use jaco_state::View;
use jaco_types::{Alert, AlertSilence, AlertState, CLUSTER_KEY, Deployment, Node, Route};

/// The subjects of the active silences.
#[derive(Debug, Default)]
pub(crate) struct Silences(pub(crate) Vec<String>);

impl Silences {
    pub(crate) fn of(view: &View, now_ms: u64) -> Silences {
        Silences(
            view.list::<AlertSilence>()
                .filter(|silence| silence.until_ms > now_ms)
                .map(|silence| silence.subject.clone())
                .collect(),
        )
    }

    pub(crate) fn cover(&self, alert: &Alert) -> bool {
        let deployment = alert.deployment.as_ref().map(|name| name.as_str());
        let covers = |subject: &str| {
            [AlertSilence::ALL, &alert.subject, &alert.kind].contains(&subject) || deployment == Some(subject)
        };
        self.0.iter().any(|subject| covers(subject))
    }
}

/// Whether a silence for this subject could match any alert. This catches typos, which would create a silence with no
/// effect.
pub(crate) fn is_known_subject(view: &View, subject: &str) -> bool {
    let (deployment, service) =
        subject.split_once('/').map_or((subject, None), |(name, service)| (name, Some(service)));
    let spec = view.get::<Deployment>(deployment).and_then(|record| view.active_spec(&record.name));
    let has_alert = |state: &AlertState| state.alerts.values().any(|alert| alert.subject == subject);
    subject == AlertSilence::ALL
        || Kind::parse(subject).is_some()
        || spec.is_some_and(|spec| service.is_none_or(|service| spec.services.contains_key(service)))
        || view.list::<Node>().any(|node| node.hostname.as_str() == subject)
        || view.get::<Route>(subject).is_some()
        || view.get::<AlertState>(CLUSTER_KEY).is_some_and(has_alert)
}
