//! Formats the output of `sandbox`.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_proto::v1;
use jaco_proto::v1::sandbox::State;
use serde::Serialize;

use crate::printable::Printable;
use crate::screen::{Screen, wrapped};
use crate::table::Table;
use crate::text::{age, now_ms, one_line, timestamp, timestamp_seconds};

#[derive(Debug, Serialize)]
pub struct SandboxList {
    pub sandboxes: Vec<Sandbox>,
    pub templates: Vec<SandboxTemplate>,
}

#[derive(Debug, Serialize)]
pub struct Sandbox {
    id: String,
    deployment: String,
    template: String,
    owner: String,
    host: String,
    state: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    created_at: String,
    expires_at: String,
    /// The URL, with `PORT` as a placeholder for the port.
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    private: bool,
    /// Included only for callers who may use the sandbox.
    #[serde(skip_serializing_if = "Option::is_none")]
    url_token: Option<String>,
    metadata: BTreeMap<String, String>,
    #[serde(skip)]
    expires_at_ms: u64,
}

#[derive(Debug, Serialize)]
pub struct SandboxTemplate {
    deployment: String,
    name: String,
    image: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    runtime: String,
    egress: String,
    pool: u32,
    max_per_owner: u32,
    stopped: bool,
}

pub fn state_name(state: State) -> &'static str {
    match state {
        State::Running => "running",
        State::Stopped => "stopped",
        State::Unreachable => "unreachable",
        State::Unspecified => "unknown",
    }
}

impl From<v1::Sandbox> for Sandbox {
    fn from(wire: v1::Sandbox) -> Sandbox {
        Sandbox {
            state: state_name(wire.state()),
            url: (!wire.domain.is_empty()).then(|| format!("{}://PORT-{}.{}", wire.scheme, wire.id, wire.domain)),
            id: wire.id,
            deployment: wire.deployment,
            template: wire.template,
            owner: wire.owner,
            host: wire.host,
            reason: wire.reason,
            created_at: timestamp(wire.created_at_ms),
            expires_at: timestamp(wire.expires_at_ms),
            private: wire.is_private,
            url_token: wire.tokens.map(|tokens| tokens.url).filter(|token| !token.is_empty()),
            metadata: wire.metadata,
            expires_at_ms: wire.expires_at_ms,
        }
    }
}

impl From<v1::SandboxList> for SandboxList {
    fn from(wire: v1::SandboxList) -> SandboxList {
        let template = |wire: v1::SandboxTemplate| SandboxTemplate {
            deployment: wire.deployment,
            name: wire.name,
            image: wire.image,
            runtime: wire.runtime,
            egress: wire.egress,
            pool: wire.pool,
            max_per_owner: wire.max_per_owner,
            stopped: wire.is_stopped,
        };
        SandboxList {
            sandboxes: wire.sandboxes.into_iter().map(Sandbox::from).collect(),
            templates: wire.templates.into_iter().map(template).collect(),
        }
    }
}

impl Printable for Sandbox {
    fn table(&self) -> String {
        if !self.reason.is_empty() {
            return format!("Sandbox {} has stopped: {}.\n", self.id, self.reason);
        }
        let mut text =
            format!("Sandbox {} runs on {} until {}.\n", self.id, self.host, timestamp_seconds(self.expires_at_ms));
        if let Some(url) = &self.url {
            let token = self.url_token.as_ref().map(|token| format!("/?jaco_token={token}")).unwrap_or_default();
            text += &format!("Port URLs: {url}{token}\n");
        }
        text
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.id)
    }
}

impl SandboxList {
    fn text(&self, screen: Option<&Screen>) -> String {
        let mut sandboxes = Table::new(&["ID", "TEMPLATE", "OWNER", "HOST", "STATE", "ENDS IN"]);
        for entry in &self.sandboxes {
            let remaining = Duration::from_millis(entry.expires_at_ms.saturating_sub(now_ms()));
            let remaining = if entry.reason.is_empty() { age(remaining) } else { "-".to_owned() };
            let template = format!("{}/{}", entry.deployment, entry.template);
            sandboxes.row([
                entry.id.clone(),
                template,
                entry.owner.clone(),
                entry.host.clone(),
                entry.state.to_owned(),
                remaining,
            ]);
        }
        let mut templates = Table::new(&["TEMPLATE", "IMAGE", "RUNTIME", "EGRESS", "POOL", "PER OWNER"]);
        for entry in &self.templates {
            let runtime = if entry.runtime.is_empty() { "default" } else { &entry.runtime };
            let pool = if entry.stopped { "stopped".to_owned() } else { entry.pool.to_string() };
            let name = format!("{}/{}", entry.deployment, entry.name);
            templates.row([
                name,
                entry.image.clone(),
                runtime.to_owned(),
                entry.egress.clone(),
                pool,
                entry.max_per_owner.to_string(),
            ]);
        }
        let stopped = self.sandboxes.iter().filter(|entry| !entry.reason.is_empty());
        let reasons = String::from_iter(stopped.map(|entry| format!("{}: {}\n", entry.id, one_line(&entry.reason))));
        let mut sandboxes = sandboxes.text(screen);
        if !reasons.is_empty() {
            sandboxes += &format!("\n{}", wrapped(&reasons, screen));
        }
        let templates = templates.text(screen);
        match (self.sandboxes.is_empty(), self.templates.is_empty()) {
            (true, true) => wrapped(
                "No sandbox templates are visible to you. Define them under `sandboxes.templates` in jaco.yaml.\n",
                screen,
            ),
            (true, false) => wrapped("No sandboxes. `jaco sandbox create` starts one.\n\n", screen) + &templates,
            (false, true) => sandboxes,
            (false, false) => format!("{sandboxes}\n{templates}"),
        }
    }
}

impl Printable for SandboxList {
    fn table(&self) -> String {
        self.text(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(Some(screen))
    }

    fn quiet(&self) -> String {
        self.sandboxes.iter().map(Sandbox::quiet).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_sandbox_has_a_reason_and_no_time_left() {
        let (id, reason) = ("abc".to_owned(), "it was stopped by ann".to_owned());
        let stopped =
            v1::Sandbox { id, reason, state: State::Stopped.into(), expires_at_ms: u64::MAX, ..Default::default() };
        let text = SandboxList::from(v1::SandboxList { sandboxes: vec![stopped], templates: Vec::new() }).table();
        assert!(text.ends_with(" -\n\nabc: it was stopped by ann\n"), "{text}");
    }
}
