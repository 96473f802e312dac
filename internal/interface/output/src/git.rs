//! Formats the output of the `git` subcommands, and the Git section of `status`.

use jaco_proto::v1;
use serde::Serialize;

use super::simple::{Listing, Sentence, list_or_dash};
use super::upper;
use crate::printable::Printable;
use crate::table::{Table, or_dash};
use crate::text::{keep_only_colors, one_line, timestamp};

/// One attempt to apply a commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GitRun {
    pub deployment: String,
    pub number: u64,
    pub branch: String,
    pub commit: String,
    pub subject: String,
    pub result: String,
    pub revision: Option<u64>,
    pub error: Option<String>,
    pub started_at: String,
}

#[derive(Serialize)]
pub struct GitSource {
    pub name: String,
    pub url: String,
    pub branch: String,
    pub directory: String,
    pub files: Vec<String>,
    pub profiles: Vec<String>,
    pub previews: Vec<String>,
    pub allows_privileged: bool,
    pub paused: bool,
    pub secret_files: Vec<String>,
    pub deploy_key: Option<String>,
    pub known_hosts: Option<String>,
    pub webhook_url: Option<String>,
    /// Only in `git add` and `git show`, for admins.
    pub webhook_secret: Option<String>,
    pub failure: Option<String>,
    pub runs: Vec<GitRun>,
}

#[derive(Serialize)]
pub struct GitSources {
    pub sources: Vec<GitSource>,
}

#[derive(Serialize)]
pub struct GitLog {
    pub run: Option<GitRun>,
    pub log: String,
}

#[derive(Serialize)]
pub struct GitSourceName {
    pub name: String,
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

impl From<v1::GitRun> for GitRun {
    fn from(wire: v1::GitRun) -> Self {
        let v1::GitRun { deployment, number, branch, commit, subject, result, revision, .. } = wire;
        let (error, started_at) = (non_empty(wire.error), timestamp(wire.started_at_ms));
        GitRun { deployment, number, branch, commit, subject, result, revision, error, started_at }
    }
}

impl GitRun {
    /// Returns the abbreviated commit ID and the start of the subject.
    pub(crate) fn summary(&self) -> String {
        format!("{:.8} {:.50}", self.commit, self.subject)
    }
}

pub(crate) fn run_table(runs: &[GitRun]) -> Table {
    let mut table = Table::new(&["DEPLOYMENT", "RUN", "BRANCH", "RESULT", "REVISION", "COMMIT"]);
    for run in runs {
        let (number, result, revision) = (run.number.to_string(), upper(&run.result), or_dash(run.revision));
        table.row([run.deployment.clone(), number, run.branch.clone(), result, revision, run.summary()]);
    }
    table
}

impl From<v1::GitSource> for GitSource {
    fn from(wire: v1::GitSource) -> Self {
        GitSource {
            name: wire.name,
            url: wire.url,
            branch: wire.branch,
            directory: wire.directory,
            files: wire.files,
            profiles: wire.profiles,
            previews: wire.previews,
            allows_privileged: wire.allows_privileged,
            paused: wire.is_paused,
            secret_files: wire.secret_files,
            deploy_key: non_empty(wire.deploy_key),
            known_hosts: non_empty(wire.known_hosts),
            webhook_url: non_empty(wire.webhook_url),
            webhook_secret: non_empty(wire.webhook_secret),
            failure: non_empty(wire.failure),
            runs: wire.runs.into_iter().map(Into::into).collect(),
        }
    }
}

impl Printable for GitSource {
    fn table(&self) -> String {
        let list = |values: &[String]| non_empty(values.join(", "));
        let no_webhook = "none; it requires `jaco cluster set dashboard_domain=NAME`".to_owned();
        let fields = [
            ("Deployment", Some(self.name.clone())),
            ("Repository", Some(self.url.clone())),
            ("Branch", Some(format!("{}{}", self.branch, if self.paused { " (paused)" } else { "" }))),
            ("Directory", non_empty(self.directory.clone())),
            ("Files", list(&self.files)),
            ("Profiles", list(&self.profiles)),
            ("Previews", list(&self.previews)),
            ("Secret files", list(&self.secret_files)),
            ("Privileged", self.allows_privileged.then(|| "yes".to_owned())),
            ("Deploy key", self.deploy_key.clone()),
            ("Host key", self.known_hosts.as_ref().map(|keys| keys.trim().replace('\n', "; "))),
            ("Webhook URL", Some(self.webhook_url.clone().unwrap_or(no_webhook))),
            ("Webhook secret", self.webhook_secret.clone().filter(|_| self.webhook_url.is_some())),
            ("Error", self.failure.clone()),
        ];
        let line =
            |(name, value): (&str, Option<String>)| Some(format!("{:<16}{}\n", format!("{name}:"), one_line(&value?)));
        let runs = if self.runs.is_empty() { String::new() } else { format!("\n{}", run_table(&self.runs).render()) };
        String::from_iter(fields.into_iter().filter_map(line)) + &runs
    }

    /// A wrapped key or URL could not be copied.
    fn on_screen(&self, _: &crate::screen::Screen) -> String {
        self.table()
    }

    fn quiet(&self) -> String {
        one_line(&self.name) + "\n"
    }
}

pub fn list(wire: v1::GitSourceList) -> Listing {
    let sources = wire.sources.into_iter().map(|source| GitSource { webhook_secret: None, ..source.into() });
    let sources = Vec::from_iter(sources);
    let runs = Vec::from_iter(sources.iter().flat_map(|source| source.runs.clone()));
    let failures = sources.iter().map(|source| (&source.name, &source.failure));
    let failures = failures.chain(runs.iter().map(|run| (&run.deployment, &run.error)));
    let notes = Vec::from_iter(failures.filter_map(|(name, text)| Some((true, format!("{name}: {}", text.as_ref()?)))));
    let row = |source: GitSource| {
        let state = match (source.paused, &source.failure) {
            (true, _) => "PAUSED",
            (false, Some(_)) => "FAILING",
            (false, None) => "FOLLOWING",
        };
        let (name, branch, previews) = (source.name.clone(), source.branch.clone(), list_or_dash(&source.previews));
        let cells = [name, state.to_owned(), branch, previews, source.url.clone()];
        (source, cells)
    };
    let run_row = |run: &GitRun| [run.deployment.clone(), run.branch.clone(), upper(&run.result), run.summary()];
    let headings = ["NAME", "STATE", "BRANCH", "PREVIEWS", "URL"];
    Listing::new(|sources| GitSources { sources }, headings, sources.into_iter().map(row))
        .with_table(["DEPLOYMENT", "BRANCH", "RESULT", "COMMIT"], runs.iter().map(run_row))
        .with_notes(notes.into_iter())
}

impl Printable for GitLog {
    fn table(&self) -> String {
        self.log.lines().map(|line| keep_only_colors(line) + "\n").collect()
    }

    fn on_screen(&self, _: &crate::screen::Screen) -> String {
        self.table()
    }

    fn quiet(&self) -> String {
        self.table()
    }
}

/// Returns a message about the source or deployment with this name.
pub fn sentence(name: &str, text: &str) -> Sentence {
    Sentence::new(one_line(text), name, &GitSourceName { name: name.to_owned() })
}
