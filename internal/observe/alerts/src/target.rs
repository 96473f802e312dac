//! Defines an alert target with its secrets, and validates new targets. Does no I/O.

use jaco_http_client::{host_and_port, parse_url, url_credentials};
use jaco_proto::v1;
use lettre::message::Mailbox;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::error::AlertError;

const MAX_RECIPIENTS: usize = 20;
const MAX_ADDRESS_BYTES: usize = 320;
const MAX_ROOTS_BYTES: usize = 32 << 10;
const TELEGRAM: &str = "https://api.telegram.org";

/// The kinds of targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Service {
    Webhook,
    Slack,
    Discord,
    Ntfy,
    Telegram,
    Mail,
    /// A dead man's switch. It receives a request every minute instead of alerts, and raises an alarm when the requests
    /// stop.
    Heartbeat,
}

impl Service {
    pub(crate) fn parse(text: &str) -> Option<Service> {
        serde_json::from_value(text.into()).ok()
    }
}

/// The encrypted part of a target. This is a stored format. It does not implement `Debug`, because the URL is a secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Target {
    pub(crate) service: Service,
    pub(crate) url: String,
    #[serde(default)]
    pub(crate) chat: String,
    #[serde(default)]
    pub(crate) from: String,
    #[serde(default)]
    pub(crate) to: Vec<String>,
    /// Root certificates, PEM.
    #[serde(default)]
    pub(crate) roots: String,
}

/// The TLS mode of a connection to a mail server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MailTls {
    Implicit,
    StartTls,
    Off,
}

impl MailTls {
    pub(crate) fn of(url: &Url) -> Result<MailTls, String> {
        match (url.scheme(), url.query()) {
            ("smtps", None) => Ok(MailTls::Implicit),
            ("smtp", None) => Ok(MailTls::StartTls),
            ("smtp", Some("tls=off")) if url_credentials(url).is_none() => Ok(MailTls::Off),
            ("smtp", Some("tls=off")) => {
                Err("passwords are never sent without TLS; remove either the credentials or ?tls=off".to_owned())
            }
            _ => {
                Err("the only supported query is ?tls=off, and only with smtp://; in a password, write ? as %3F"
                    .to_owned())
            }
        }
    }
}

impl Target {
    pub(crate) fn check(request: &v1::AddAlertTargetRequest) -> Result<Target, AlertError> {
        let service = Service::parse(&request.service).ok_or(AlertError::UnknownService)?;
        let input = request.url.trim_start_matches('\u{feff}').trim();
        let is_token = service == Service::Telegram && !input.contains("://");
        let v1::AddAlertTargetRequest { chat, from, to, roots, .. } = request.clone();
        let url = if is_token { format!("{TELEGRAM}/bot{input}") } else { input.to_owned() };
        let target = Target { service, url, chat, from, to, roots };
        target.check_flags().and_then(|()| target.check_settings()).map_err(AlertError::InvalidSettings)?;
        Ok(target)
    }

    pub(crate) fn url(&self) -> Result<Url, String> {
        parse_url(&self.url, if self.service == Service::Mail { ["smtps", "smtp"] } else { ["https", "http"] })
    }

    pub(crate) fn host(&self) -> String {
        self.url().map(|url| host_and_port(&url).to_owned()).unwrap_or_default()
    }

    fn check_flags(&self) -> Result<(), String> {
        for (flag, is_set, flag_service, name) in [
            ("--chat", !self.chat.is_empty(), Service::Telegram, "telegram"),
            ("--from", !self.from.is_empty(), Service::Mail, "mail"),
            ("--to", !self.to.is_empty(), Service::Mail, "mail"),
        ] {
            if is_set && self.service != flag_service {
                return Err(format!("{flag} is valid only for {name} targets"));
            }
            if !is_set && self.service == flag_service {
                return Err(format!("a {name} target requires {flag}"));
            }
        }
        let has_certificate = self.roots.contains("-----BEGIN CERTIFICATE-----");
        if !self.roots.is_empty() && (!has_certificate || self.roots.len() > MAX_ROOTS_BYTES) {
            return Err("--roots must be a file of PEM certificates, at most 32 KiB in size".to_owned());
        }
        Ok(())
    }

    fn check_settings(&self) -> Result<(), String> {
        let url = self.url()?;
        match self.service {
            Service::Webhook | Service::Slack | Service::Discord | Service::Heartbeat => Ok(()),
            Service::Ntfy => ntfy_topic(&url).map(drop),
            Service::Telegram => check_telegram(&url, &self.chat),
            Service::Mail if !["", "/"].contains(&url.path()) => {
                Err("a mail server URL must not have a path; in a password, write / as %2F".to_owned())
            }
            Service::Mail => MailTls::of(&url).and_then(|_| self.mailboxes()).map(drop),
        }
    }

    /// Returns the sender and the recipients.
    pub(crate) fn mailboxes(&self) -> Result<(Mailbox, Vec<Mailbox>), String> {
        if self.to.len() > MAX_RECIPIENTS {
            return Err(format!("a mail target can have at most {MAX_RECIPIENTS} recipients"));
        }
        let parse_mailbox = |flag: &str, text: &str| {
            let is_one_line = text.len() <= MAX_ADDRESS_BYTES && !text.contains(char::is_control);
            let mailbox = if is_one_line { text.parse().ok() } else { None };
            mailbox.ok_or_else(|| format!("{flag} {text:.80?} is not a valid email address (example: ops@example.com)"))
        };
        Ok((
            parse_mailbox("--from", &self.from)?,
            self.to.iter().map(|to| parse_mailbox("--to", to)).collect::<Result<_, _>>()?,
        ))
    }
}

fn is_identifier(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// Returns the topic, which is the last path segment.
pub(crate) fn ntfy_topic(url: &Url) -> Result<&str, String> {
    let topic = url.path().trim_end_matches('/').rsplit('/').next().filter(|topic| is_identifier(topic));
    topic.ok_or_else(|| "the URL must end with the topic, as in https://ntfy.sh/my-topic".to_owned())
}

fn check_telegram(url: &Url, chat: &str) -> Result<(), String> {
    let token = url.path().rsplit_once("/bot").and_then(|(_, token)| token.split_once(':'));
    if !token.is_some_and(|(bot, key)| bot.parse::<u64>().is_ok() && is_identifier(key)) {
        return Err(
            "a telegram target requires a bot token, such as 123456:ABC-DEF, or a URL that ends with /bot<token>"
                .to_owned(),
        );
    }
    if chat.parse::<i64>().is_err() && !chat.strip_prefix('@').is_some_and(is_identifier) {
        return Err("--chat must be a chat ID such as -1001234567890, or the @name of a channel".to_owned());
    }
    Ok(())
}
