//! Composes alert messages. Does no I/O.

use jaco_state::View;
use jaco_types::{Alert, BackupSettings, CLUSTER_KEY, time_text};
use serde_json::{Value, json};

const MAX_TITLE_CHARACTERS: usize = 120;
/// The layers with which containerd and runc prefix an error, as in `failed to create shim task: OCI runtime create
/// failed: runc create failed: …`.
const RUNTIME_ERROR_PREFIXES: [&str; 3] = ["failed to create task", "failed to create shim", "OCI runtime "];
/// The space reserved for the line that counts the omitted alerts.
const LAST_LINE_RESERVE: usize = 100;

/// What a notice reports about its alert. A message lists its notices in the order of these variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Firing,
    /// The alert was a warning, and has become critical.
    Escalated,
    Repeated,
    Resolved,
}

/// The part of a message that is about one alert.
#[derive(Debug, Clone)]
pub(crate) struct Notice {
    pub(crate) key: String,
    pub(crate) stage: Stage,
    pub(crate) alert: Alert,
}

/// Everything that is sent to a target at once. A message without notices is a test.
#[derive(Debug, Clone)]
pub struct Message {
    pub(crate) cluster: String,
    /// Whether the cluster was restored from a backup; see [`is_restored`].
    pub(crate) is_restored: bool,
    /// The sending node.
    pub(crate) sender: String,
    pub(crate) notices: Vec<Notice>,
}

/// Returns the cluster name, or the start of its ID if it has no name.
pub(crate) fn cluster_name(view: &View) -> String {
    let Some(cluster) = view.cluster() else { return String::new() };
    let length = if cluster.name == cluster.cluster_id { 8 } else { 40 };
    cluster.name.chars().filter(|c| !c.is_control()).take(length).collect()
}

/// Whether the cluster was restored from a backup. The original cluster may still be running, with the same name and
/// alert targets.
pub(crate) fn is_restored(view: &View) -> bool {
    view.get::<BackupSettings>(CLUSTER_KEY).is_some_and(|settings| settings.is_restored)
}

/// Replaces an error from containerd or runc with a short phrase. The error's cause comes last and would not fit into a
/// title.
fn without_runtime_error(what: &str) -> String {
    let start = RUNTIME_ERROR_PREFIXES.into_iter().filter_map(|prefix| what.find(prefix)).min();
    match start.and_then(|start| what.get(..start)) {
        Some(context) => format!("{context}container runtime error"),
        None => what.to_owned(),
    }
}

impl Notice {
    fn headline(&self) -> String {
        let Alert { what, since_ms, is_critical, ended_at_ms, .. } = &self.alert;
        let severity = if *is_critical { "CRITICAL" } else { "WARNING" };
        let since = time_text(*since_ms);
        match self.stage {
            Stage::Firing => format!("{severity}: {what} (since {since})"),
            Stage::Escalated => format!("NOW {severity}: {what} (since {since})"),
            Stage::Repeated => format!("STILL {severity}: {what} (since {since})"),
            Stage::Resolved => {
                format!("RESOLVED: {what} (from {since} to {})", time_text(ended_at_ms.unwrap_or(*since_ms)))
            }
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.headline()];
        if self.stage != Stage::Resolved {
            lines.extend(self.alert.effects.values().map(|symptom| format!("  symptom: {symptom}")));
            lines.extend((self.alert.more_effects > 0).then(|| format!("  and {} more", self.alert.more_effects)));
            lines.push(format!("  fix: {}", self.alert.advice));
        }
        lines
    }
}

impl Message {
    /// Returns the prefix that identifies the cluster in a message.
    pub(crate) fn prefix(&self) -> String {
        if self.is_restored {
            format!("[{}, restored on {}]", self.cluster, self.sender)
        } else {
            format!("[{}]", self.cluster)
        }
    }

    pub(crate) fn has_firing(&self) -> bool {
        self.notices.iter().any(|notice| notice.stage != Stage::Resolved)
    }

    pub(crate) fn has_critical(&self) -> bool {
        self.notices.iter().any(|notice| notice.stage != Stage::Resolved && notice.alert.is_critical)
    }

    /// Returns a short, one-line title.
    pub(crate) fn title(&self) -> String {
        let Some(first) = self.notices.first() else { return format!("{} Test alert", self.prefix()) };
        let stage = match first.stage {
            Stage::Firing => "",
            Stage::Escalated => "Now critical: ",
            Stage::Repeated => "Still firing: ",
            Stage::Resolved => "Resolved: ",
        };
        let summary = without_runtime_error(&first.alert.what);
        let mut what = String::from_iter(summary.chars().take(MAX_TITLE_CHARACTERS));
        if what.len() < summary.len() {
            what.push('…');
        }
        let more =
            if self.notices.len() > 1 { format!(" (and {} more)", self.notices.len() - 1) } else { String::new() };
        format!("{} {stage}{what}{more}", self.prefix())
    }

    /// Returns the body, within `limit` as measured by `length`. If the full text does not fit, the body has only
    /// headlines, and omits those that still do not fit.
    pub(crate) fn text(&self, limit: usize, length: impl Fn(&str) -> usize) -> String {
        if self.notices.is_empty() {
            return format!("This is a test alert from {}. Alerts for this cluster will be sent here.", self.sender);
        }
        let full_text = Vec::from_iter(self.notices.iter().map(|notice| notice.lines().join("\n"))).join("\n\n");
        if length(&full_text) <= limit {
            return full_text;
        }
        let mut text = String::new();
        let mut omitted = self.notices.len();
        for headline in self.notices.iter().map(Notice::headline) {
            if length(&text) + length(&headline) + LAST_LINE_RESERVE > limit {
                break;
            }
            text += &(headline + "\n");
            omitted -= 1;
        }
        let more = if omitted > 0 { format!("And {omitted} more. ") } else { String::new() };
        format!("{text}{more}Run `jaco status` for details.")
    }

    /// Returns the webhook body. Its keys are a stable interface.
    pub(crate) fn json(&self) -> Value {
        let alert = |Notice { stage, alert, .. }: &Notice| {
            let state = match stage {
                Stage::Firing => "open",
                Stage::Escalated => "escalated",
                Stage::Repeated => "repeated",
                Stage::Resolved => "resolved",
            };
            json!({
                "state": state,
                "kind": alert.kind,
                "subject": alert.subject,
                "deployment": alert.deployment,
                "severity": if alert.is_critical { "critical" } else { "warning" },
                "what": alert.what,
                "advice": alert.advice,
                "since": time_text(alert.since_ms),
                "until": alert.ended_at_ms.map(time_text),
                "effects": Vec::from_iter(alert.effects.values()),
            })
        };
        json!({
            "cluster": self.cluster,
            "sender": self.sender,
            "title": self.title(),
            "message": self.text(usize::MAX, str::len),
            "alerts": Vec::from_iter(self.notices.iter().map(alert)),
        })
    }
}
