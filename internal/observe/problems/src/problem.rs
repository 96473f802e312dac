//! Defines a problem and its kinds.

use jaco_proto::v1;
use jaco_types::{DeploymentName, Hostname};

/// Texts are truncated, because they contain input from nodes, Docker and users, and end up in records and messages.
const MAX_TEXT_CHARACTERS: usize = 400;

macro_rules! kinds {
    ($($(#[$doc:meta])* $variant:ident = $text:literal,)*) => {
        /// The problem kinds, in listing order. Their names never change.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($(#[$doc])* $variant,)* }

        impl Kind {
            /// Every kind.
            pub const ALL: &'static [Kind] = &[$(Kind::$variant,)*];

            /// Returns the name used in output, metrics and alerts.
            pub fn as_str(self) -> &'static str {
                match self { $(Kind::$variant => $text,)* }
            }
        }
    };
}

kinds! {
    /// A node cannot reach a quorum. Only that node can detect this.
    NoQuorum = "no_majority",
    /// A node is down.
    NodeDown = "node_down",
    /// A node is running, but Docker, its network or its clock is not working properly.
    NodeImpaired = "node_impaired",
    /// A node repeatedly goes down or is evicted (its stateless replicas are rescheduled although it still sends
    /// heartbeats).
    NodeFlapping = "node_flapping",
    /// A node's disk or a replicated volume is nearly full, or the disk soon will be.
    DiskFull = "disk_full",
    /// Replicas are waiting because their data is missing, or was restored from a snapshot and is not accepted yet.
    DataWaits = "data_waits",
    /// An abandoned copy of a volume contains writes that no other copy has.
    DataDiverged = "data_diverged",
    /// No node can serve a replicated volume.
    VolumeUnavailable = "volume_unavailable",
    /// A replicated volume has only one current copy, or its copies have differed.
    VolumeDegraded = "volume_degraded",
    /// A deployment update was aborted, or is paused after a failure.
    RolloutFailed = "rollout_failed",
    /// The latest commit of a followed branch was not applied.
    GitCommit = "git_commit",
    /// A followed branch cannot be read.
    GitSource = "git_source",
    /// A job's last run failed.
    JobFailed = "job_failed",
    /// The kernel recently OOM-killed a process of a service.
    MemoryKill = "memory_kill",
    /// Replicas are in a crash loop.
    ReplicasLoop = "replicas_loop",
    /// A service has fewer running replicas than desired.
    ReplicasMissing = "replicas_missing",
    /// A service with proxy labels runs on another node than the proxy, which therefore does not see it.
    ProxyMismatch = "proxy_mismatch",
    /// No node can start sandboxes from a template.
    SandboxTemplate = "sandbox_template",
    /// A floating IP is on no node, or cannot fail over.
    FloatingIp = "floating_ip",
    /// The records of a managed DNS name cannot be updated.
    DnsRecords = "dns_records",
    /// A route is returning 5xx responses.
    RouteErrors = "route_errors",
    /// A domain has no certificate, or its certificate is not being renewed.
    Certificate = "certificate",
    /// A rolling reboot stopped at a failure.
    RebootFailed = "reboot_failed",
    /// A node has updates that take effect only after a reboot.
    RebootRequired = "reboot_required",
    /// Backups are failing, overdue or paused.
    Backup = "backup",
    /// A node's logs are not reaching the `log_export` server.
    LogExport = "log_export",
    /// Deliveries to an alert target are failing.
    AlertTarget = "alert_target",
}

impl Kind {
    /// Parses a kind. Returns `None` for one that only a newer version defines.
    pub fn parse(text: &str) -> Option<Kind> {
        Kind::ALL.iter().copied().find(|kind| kind.as_str() == text)
    }
}

/// A condition that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind. An affected object (`subject`) has at most one problem of each kind.
    pub kind: Kind,
    /// The affected object: a hostname, a deployment, `<deployment>/<service>`, a domain with its path, or a backup
    /// task.
    pub subject: String,
    /// The affected deployment.
    pub deployment: Option<DeploymentName>,
    /// The node that reports the problem. While that node is unresponsive, it is unknown whether the problem persists.
    pub reporter: Option<Hostname>,
    /// Whether users are affected, or soon will be.
    pub is_critical: bool,
    /// A one-line description.
    pub what: String,
    /// A one-line remedy, with a command if there is one.
    pub advice: String,
    /// When the problem started, in milliseconds since the Unix epoch; `None` if that was not recorded.
    pub since_ms: Option<u64>,
    /// The [`Problem::id`] of the root cause.
    pub cause: Option<String>,
    /// Whether this is a normal part of a rollout, a drain or a startup.
    pub is_expected: bool,
}

fn one_line(text: &str) -> String {
    let is_bidi_control = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || is_bidi_control(c));
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    match line.char_indices().nth(MAX_TEXT_CHARACTERS) {
        Some((end, _)) => format!("{}…", line.get(..end).unwrap_or_default()),
        None => line,
    }
}

impl Problem {
    /// Whether the problem concerns a preview. A broken preview affects no users, and should not page an operator.
    pub fn affects_preview(&self, view: &jaco_state::View) -> bool {
        self.deployment.as_ref().is_some_and(|name| view.preview(name).is_some())
    }

    /// Creates a non-critical, cluster-level problem.
    pub fn new(kind: Kind, subject: impl Into<String>, what: &str, advice: &str) -> Problem {
        Problem {
            kind,
            subject: subject.into(),
            deployment: None,
            reporter: None,
            is_critical: false,
            what: one_line(what),
            advice: one_line(advice),
            since_ms: None,
            cause: None,
            is_expected: false,
        }
    }

    /// Returns `<kind>:<subject>`.
    pub fn id(&self) -> String {
        format!("{}:{}", self.kind.as_str(), self.subject)
    }

    /// Returns the ID of the root cause, or the problem's own ID if it has none. Problems that result from this one use
    /// it as their cause.
    pub fn root(&self) -> String {
        self.cause.clone().unwrap_or_else(|| self.id())
    }
}

impl From<Problem> for v1::Problem {
    fn from(problem: Problem) -> v1::Problem {
        v1::Problem {
            kind: problem.kind.as_str().to_owned(),
            subject: problem.subject,
            deployment: problem.deployment.map(String::from).unwrap_or_default(),
            is_critical: problem.is_critical,
            what: problem.what,
            advice: problem.advice,
            since_ms: problem.since_ms,
            cause: problem.cause.unwrap_or_default(),
        }
    }
}

/// Returns the root cause of the first of these problems that is not marked `is_expected`.
pub(crate) fn first_root_cause<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Option<String> {
    problems.into_iter().find(|problem| !problem.is_expected).map(Problem::root)
}
