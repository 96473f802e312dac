//! Formats the output of the `alert` subcommands.

use jaco_proto::v1;
use jaco_types::{AlertSilence, ErrorCode, UserError};
use serde::Serialize;

use super::explain::status_paragraph;
use super::simple::{Listing, Sentence, list_or_dash};
use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;
use crate::text::{one_line, timestamp_seconds};

#[derive(Debug, Serialize)]
pub struct AlertTarget {
    pub name: String,
    pub kind: String,
    /// Shown only to admins.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    pub added_at: String,
    /// Why the last delivery failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
}

#[derive(Debug, Serialize)]
pub struct FiringAlert {
    pub kind: String,
    pub subject: String,
    pub severity: &'static str,
    pub what: String,
    pub since: String,
    /// The targets that have been notified.
    pub told: Vec<String>,
    pub silenced: bool,
}

#[derive(Debug, Serialize)]
pub struct Silence {
    pub subject: String,
    /// `null` if the silence was removed.
    pub until: Option<String>,
    pub identity: String,
}

#[derive(Debug, Serialize)]
pub struct AlertList {
    pub targets: Vec<AlertTarget>,
    pub alerts: Vec<FiringAlert>,
    pub silences: Vec<Silence>,
}

#[derive(Serialize)]
pub struct RemovedTarget {
    pub name: String,
}

#[derive(Serialize)]
pub struct TestedTargets {
    /// The node that sent the test message.
    pub hostname: String,
    pub targets: Vec<TestedTarget>,
}

#[derive(Serialize)]
pub struct TestedTarget {
    pub name: String,
    pub delivered: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
}

impl From<v1::AlertTarget> for AlertTarget {
    fn from(v1::AlertTarget { name, service, host, added_at_ms, failure }: v1::AlertTarget) -> Self {
        AlertTarget { name, kind: service, host, added_at: timestamp_seconds(added_at_ms), failure }
    }
}

impl From<v1::AlertSilence> for Silence {
    fn from(v1::AlertSilence { subject, until_ms, identity }: v1::AlertSilence) -> Self {
        Silence { subject, until: (until_ms > 0).then(|| timestamp_seconds(until_ms)), identity }
    }
}

impl From<v1::AlertList> for AlertList {
    fn from(wire: v1::AlertList) -> Self {
        let alert = |v1::Alert { kind, subject, is_critical, what, since_ms, told, is_silenced }| {
            let severity = if is_critical { "critical" } else { "warning" };
            FiringAlert {
                kind,
                subject,
                severity,
                what,
                since: timestamp_seconds(since_ms),
                told,
                silenced: is_silenced,
            }
        };
        AlertList {
            targets: wire.targets.into_iter().map(Into::into).collect(),
            alerts: wire.alerts.into_iter().map(alert).collect(),
            silences: wire.silences.into_iter().map(Into::into).collect(),
        }
    }
}

impl Silence {
    fn scope_text(&self) -> String {
        if self.subject == AlertSilence::ALL {
            "All alerts".to_owned()
        } else {
            format!("Alerts for {}", one_line(&self.subject))
        }
    }
}

impl AlertList {
    fn text(&self, screen: Option<&Screen>) -> String {
        let mut table = Table::new(&["TARGET", "KIND", "HOST", "STATE"]);
        for AlertTarget { name, kind, host, failure, .. } in &self.targets {
            let host = if host.is_empty() { "-" } else { host };
            let state = if failure.is_empty() { "ok" } else { "failing" };
            table.row([name.as_str(), kind, host, state].map(str::to_owned));
        }
        let mut text = match screen {
            Some(screen) if self.targets.is_empty() => {
                screen.wrap("No alert targets. To add one, see: jaco alert add --help\n")
            }
            Some(screen) => table.fit(screen),
            None => table.render(),
        };
        for AlertTarget { name, failure, .. } in self.targets.iter().filter(|target| !target.failure.is_empty()) {
            text += &status_paragraph(true, &format!("{name}: {failure}"), screen);
        }
        if !self.alerts.is_empty() {
            text += "\nFiring alerts:\n";
        }
        for FiringAlert { what, since, told, silenced, .. } in &self.alerts {
            let silenced = if *silenced { "; silenced" } else { "" };
            text += &status_paragraph(
                true,
                &format!("{what} (since {since}; notified: {}{silenced})", list_or_dash(told)),
                screen,
            );
        }
        if !self.silences.is_empty() {
            text += "\nSilences:\n";
        }
        for silence in &self.silences {
            let until = silence.until.as_deref().unwrap_or_default();
            text += &status_paragraph(
                false,
                &format!("{} until {until}, by {}", silence.scope_text(), silence.identity),
                screen,
            );
        }
        text
    }
}

impl Printable for AlertList {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(Some(screen))
    }

    fn quiet(&self) -> String {
        self.targets.iter().map(|target| one_line(&target.name) + "\n").collect()
    }
}

pub fn added(target: v1::AlertTarget) -> Sentence {
    let target = AlertTarget::from(target);
    let text =
        format!("Added alert target {0} at {1}.\nTo test it: jaco alert test {0}", target.name, one_line(&target.host));
    Sentence::new(text, &target.name, &target)
}

pub fn removed(name: String) -> Sentence {
    let view = RemovedTarget { name };
    Sentence::new(format!("Removed alert target {}.", view.name), &view.name, &view)
}

pub fn silenced(silence: v1::AlertSilence) -> Sentence {
    let silence = Silence::from(silence);
    let text = match &silence.until {
        Some(until) => format!("{} are silenced until {until}.", silence.scope_text()),
        None => format!("Removed the silence for {}.", one_line(&silence.subject)),
    };
    Sentence::new(text, &silence.subject, &silence)
}

pub fn test_results(v1::TestAlertsResponse { failures, hostname }: v1::TestAlertsResponse) -> Listing {
    let row = |(name, failure): (String, String)| {
        let cells = [name.clone(), if failure.is_empty() { "delivered" } else { "failed" }.to_owned()];
        (TestedTarget { name, delivered: failure.is_empty(), failure }, cells)
    };
    Listing::new(|targets| TestedTargets { hostname, targets }, ["TARGET", "RESULT"], failures.into_iter().map(row))
}

/// Returns an error if the test message was not delivered to every target.
pub fn test_failure(test_results: &v1::TestAlertsResponse) -> Option<UserError> {
    let failed = test_results.failures.iter().filter(|(_, failure)| !failure.is_empty());
    let reasons = Vec::from_iter(failed.map(|(name, failure)| format!("{name} ({failure})")));
    let text = format!("the test message from {} was not delivered to {}", test_results.hostname, reasons.join(", "));
    (!reasons.is_empty()).then(|| UserError::new(ErrorCode::AlertNotDelivered, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_shows_failures_firing_alerts_and_silences_below_the_targets() {
        let target = v1::AlertTarget {
            name: "ops".into(),
            service: "slack".into(),
            failure: "the server returned 403".into(),
            ..Default::default()
        };
        let alert = v1::Alert { what: "c is down".into(), is_silenced: true, ..Default::default() };
        let silence = v1::AlertSilence { subject: "*".into(), until_ms: 60_000, identity: "ann".into() };
        let list =
            AlertList::from(v1::AlertList { targets: vec![target], alerts: vec![alert], silences: vec![silence] });
        assert_eq!(
            list.table(),
            "TARGET   KIND    HOST   STATE\nops      slack   -      failing\n✗ ops: the server returned 403\n\n\
             Firing alerts:\n✗ c is down (since 1970-01-01T00:00:00Z; notified: -; silenced)\n\n\
             Silences:\n… All alerts until 1970-01-01T00:01:00Z, by ann\n"
        );
    }
}
