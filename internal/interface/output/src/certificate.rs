//! Formats certificates for `status` and `certificate`.

use std::time::Duration;

use jaco_proto::v1;
use serde::Serialize;

use super::{explain, upper};
use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::{Table, or_dash};
use crate::text::{age, timestamp_seconds};

/// A time that serializes as RFC 3339.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "String")]
struct Time(u64);

impl From<Time> for String {
    fn from(time: Time) -> String {
        timestamp_seconds(time.0)
    }
}

impl Time {
    fn relative_to(self, now_ms: u64) -> String {
        let duration = age(Duration::from_millis(self.0.abs_diff(now_ms)));
        if self.0 >= now_ms { format!("in {duration}") } else { format!("{duration} ago") }
    }
}

/// The certificate of a domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Certificate {
    pub domain: String,
    environment: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    not_after: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_renewal_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    serial: Option<String>,
    pub last_result: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_attempt_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// `certificate list`, and the certificates in `status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct List(pub Vec<Certificate>);

impl From<Vec<v1::Certificate>> for List {
    fn from(wire: Vec<v1::Certificate>) -> Self {
        let to_view = |wire: v1::Certificate| Certificate {
            domain: wire.domain,
            environment: wire.environment,
            not_after: wire.not_after_ms.map(Time),
            last_renewal_at: wire.last_renewal_at_ms.map(Time),
            issuer: wire.issuer,
            serial: wire.serial,
            last_result: wire.last_result,
            next_attempt_at: wire.next_attempt_at_ms.map(Time),
            message: wire.message,
            warning: wire.warning,
        };
        List(wire.into_iter().map(to_view).collect())
    }
}

impl List {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the warnings and failures. Commands and DNS records in them go on a separate line, so that they can be
    /// copied.
    fn problems(&self, screen: Option<&Screen>) -> String {
        let texts = self.0.iter().flat_map(|row| {
            row.warning.clone().into_iter().chain(row.message.as_ref().map(|text| format!("{}: {text}", row.domain)))
        });
        let formatted = texts.map(|text| match text.strip_suffix('`').and_then(|text| text.rsplit_once(" `")) {
            Some((start, copyable)) if screen.is_some() => {
                format!("{}    {copyable}\n", explain::status_paragraph(true, start, screen))
            }
            Some(_) | None => explain::status_paragraph(true, &text, screen),
        });
        let formatted: String = formatted.collect();
        if formatted.is_empty() { formatted } else { format!("\n{formatted}") }
    }
}

impl Printable for List {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            "DOMAIN",
            "ENVIRONMENT",
            "NOT_AFTER",
            "LAST_RENEWAL_AT",
            "LAST_RESULT",
            "NEXT_ATTEMPT_AT",
            "ISSUER",
        ]);
        let time = |time: Option<Time>| or_dash(time.map(String::from));
        for row in &self.0 {
            table.row([
                row.domain.clone(),
                upper(&row.environment),
                time(row.not_after),
                time(row.last_renewal_at),
                upper(&row.last_result),
                time(row.next_attempt_at),
                or_dash(row.issuer.as_ref()),
            ]);
        }
        table.render() + &self.problems(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        if self.is_empty() {
            return screen.wrap(
                "No certificates: no route uses `tls: auto` or `tls: internal`, and no custom certificate was \
                 added.\n",
            );
        }
        let mut table = Table::new(&["DOMAIN", "RESULT", "EXPIRES", "NEXT", "ISSUER"]);
        let time = |time: Option<Time>| or_dash(time.map(|time| time.relative_to(screen.now_ms)));
        for row in &self.0 {
            table.row([
                row.domain.clone(),
                upper(&row.last_result),
                time(row.not_after),
                time(row.next_attempt_at),
                or_dash(row.issuer.as_ref()),
            ]);
        }
        table.fit(screen) + &self.problems(Some(screen))
    }

    fn quiet(&self) -> String {
        self.0.iter().map(|row| format!("{}\n", row.domain)).collect()
    }
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Added,
    Removed,
    Retried,
}

/// `certificate add`, `remove` and `retry`.
#[derive(Debug, Serialize)]
pub struct Changed {
    pub action: Action,
    pub domains: Vec<String>,
}

impl Printable for Changed {
    fn table(&self) -> String {
        let domains = self.domains.join(", ");
        match self.action {
            Action::Added => format!(
                "Added the certificate for {domains}.\n`jaco certificate list` shows whether a route uses it. JACO \
                 does not renew it.\n"
            ),
            Action::Removed => format!(
                "Removed the certificate for {domains}.\nIts routes are served over plain HTTP until they have \
                 another certificate.\n"
            ),
            Action::Retried => format!("Retrying {domains}. To see the result: jaco certificate list\n"),
        }
    }

    fn quiet(&self) -> String {
        self.domains.iter().take(1).map(|name| format!("{name}\n")).collect()
    }
}

/// `certificate authority`. Only the root certificate goes to standard output, so that it can be redirected to a file.
#[derive(Debug, Serialize)]
pub struct Root {
    pub domains: Vec<String>,
    pub root: String,
}

impl Root {
    pub fn advice(&self) -> String {
        format!(
            "This root certificate is valid only for {}, including subdomains.\nInstall it on each client. On \
             Debian and Ubuntu:\n  jaco certificate authority -q > /usr/local/share/ca-certificates/jaco.crt\n  \
             update-ca-certificates",
            self.domains.join(", ")
        )
    }
}

impl Printable for Root {
    fn table(&self) -> String {
        self.root.clone()
    }

    /// PEM must not be wrapped, because it is copied verbatim.
    fn on_screen(&self, _screen: &Screen) -> String {
        self.table()
    }

    fn quiet(&self) -> String {
        self.table()
    }
}
