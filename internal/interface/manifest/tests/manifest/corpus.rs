//! Checks that real compose files produce their reviewed results.
//!
//! Each test runs on our own small corpus in `tests/corpus`, and on an external corpus if it exists. The external files
//! belong to other projects. `JACO_COMPOSE_CORPUS` sets their directory, which defaults to
//! `../shared/corpus/compose-dev` next to the workspace.
//!
//! After a change that is meant to alter the results, set `JACO_BLESS=1` to regenerate both lists, and review the diff.
//! `JACO_EXPLAIN=<file>` writes every diagnostic with its compose file to help with that review.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use jaco_manifest::model::Options;
use jaco_manifest::{
    CheckedProject, Diagnostic, Disk, Files, ProjectRequest, ReadError, Severity, SourceNames, check, resolve,
};
use jaco_types::ErrorCode;

/// A row of `INDEX.tsv`.
pub(crate) struct Row {
    pub(crate) repository: String,
    pub(crate) path: String,
    pub(crate) status: String,
    pub(crate) role: String,
}

impl Row {
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.repository, self.path)
    }
}

pub(crate) struct Corpus {
    pub(crate) root: PathBuf,
    pub(crate) rows: Vec<Row>,
    pub(crate) is_external: bool,
    /// The variables that each file needs, with valid values.
    pub(crate) variables: BTreeMap<String, Vec<(String, String)>>,
}

impl Corpus {
    /// Returns our own corpus, and the external one if it exists.
    pub(crate) fn all() -> Vec<Corpus> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR"));
        let default = Some(dir.join("../../../../shared/corpus/compose-dev")).filter(|root| root.exists());
        let mut all = vec![Corpus::open(dir.join("tests/corpus"), false)];
        match std::env::var_os("JACO_COMPOSE_CORPUS").map(PathBuf::from).or(default) {
            Some(root) => all.push(Corpus::open(root, true)),
            None => {
                println!("SKIPPED corpus::external: JACO_COMPOSE_CORPUS is not set, so only our own files were checked")
            }
        }
        all
    }

    fn results_path(&self) -> PathBuf {
        let file = if self.is_external { "tests/corpus-verdicts.tsv" } else { "tests/corpus/verdicts.tsv" };
        Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
    }

    fn open(root: PathBuf, is_external: bool) -> Corpus {
        let index = std::fs::read_to_string(root.join("INDEX.tsv")).unwrap();
        let rows = table(&index).map(|row| Row {
            repository: row["repo"].to_owned(),
            path: row["path"].to_owned(),
            status: row["status"].to_owned(),
            role: row["role"].to_owned(),
        });
        let rows = rows.collect();
        let mut variables: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
        let needed = std::fs::read_to_string(root.join("VARS.tsv")).unwrap();
        // Variables that the project's own `.env` sets keep their values.
        for row in table(&needed).filter(|row| row["in_dotenv"].is_empty()) {
            let file = format!("{}/{}", row["repo"], row["path"]);
            let known = variables.entry(file).or_default();
            known.push((row["variable"].to_owned(), value(row["variable"], row["suggested"], known.len())));
        }
        Corpus { root, rows, is_external, variables }
    }

    /// Reads and validates one file with a minimal `jaco.yaml`. All profiles are active, so that every service is
    /// validated.
    fn check_file(&self, row: &Row) -> CheckedProject {
        let directory = row.path.rsplit_once('/').map(|(directory, _)| format!("{directory}/")).unwrap_or_default();
        let disk = Disk::new(self.root.join(&row.repository));
        let mut environment = disk.read(&format!("{directory}.env")).unwrap_or_default();
        for (name, value) in self.variables.get(&row.name()).into_iter().flatten() {
            environment.extend(format!("\n{name}={value}").bytes());
        }
        let files = WithJaco {
            jaco_path: format!("{directory}jaco.test.yaml"),
            environment_path: format!("{directory}jaco.test.env"),
            environment,
            disk,
        };
        let request = ProjectRequest {
            jaco_path: Some(files.jaco_path.clone()),
            compose: vec![row.path.clone()],
            profiles: vec!["*".to_owned()],
            parsing_mode: jaco_manifest::ParsingMode::ComposeUp,
            ..ProjectRequest::default()
        };
        check(&files, &request, &Options::default())
    }
}

/// A repository's directory, with a `jaco.yaml` and its env file added next to the compose file.
struct WithJaco {
    jaco_path: String,
    environment_path: String,
    environment: Vec<u8>,
    disk: Disk,
}

const JACO: &str = "deployment: corpus\nenvironment: jaco.test.env\nallow_privileged: true\n";

impl Files for WithJaco {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        match path {
            path if path == self.jaco_path => Ok(JACO.as_bytes().to_vec()),
            path if path == self.environment_path => Ok(self.environment.clone()),
            // Many projects reference an env file that the user must create. Substitute an empty file.
            path => {
                self.disk.read(path).or_else(|error| if path.contains(".env") { Ok(Vec::new()) } else { Err(error) })
            }
        }
    }

    fn exists(&self, path: &str) -> bool {
        path == self.jaco_path || path == self.environment_path || self.disk.exists(path)
    }
}

/// Returns the value to use for a variable, which is usually the suggested one. However, the table suggests the same
/// port for all ports of a file, which would conflict, and a relative path where a file needs a container path or a
/// volume name.
fn value(variable: &str, suggested: &str, index: usize) -> String {
    match suggested {
        "18080" => (18080 + index).to_string(),
        "./unset" if variable == "ZO_DATA_DIR" => "/unset".to_owned(),
        "./unset" if variable.starts_with("PENPOT_") && variable.ends_with("_VOLUME") => "unset".to_owned(),
        other => other.to_owned(),
    }
}

/// Parses a table with a header into rows keyed by column name.
fn table(text: &str) -> impl Iterator<Item = BTreeMap<&str, &str>> {
    let mut lines = text.lines();
    let header: Vec<&str> = lines.next().unwrap_or_default().split('\t').collect();
    lines.map(move |line| header.iter().copied().zip(line.split('\t').chain(std::iter::repeat(""))).collect())
}

/// Returns the results for a file: whether it is accepted, and the kind and feature of each diagnostic.
fn verdicts<'a>(accepted: bool, diagnostics: impl Iterator<Item = &'a Diagnostic>) -> BTreeSet<String> {
    let mut verdicts: BTreeSet<String> = diagnostics.map(result_tag).collect();
    if accepted {
        verdicts.insert("accepted".to_owned());
    }
    verdicts
}

fn result_tag(diagnostic: &Diagnostic) -> String {
    let feature = match diagnostic.details.get("feature") {
        Some(feature) => feature.as_str(),
        // Diagnostics about a variable have no feature. A note is about a key without a value, and a warning is about a
        // value that references the variable.
        None if diagnostic.details.contains_key("variable") && diagnostic.severity == Severity::Note => {
            "environment.unset"
        }
        None if diagnostic.details.contains_key("variable") => "variable.unset",
        None => diagnostic.code.as_str(),
    };
    match diagnostic.severity {
        Severity::Note => format!("noted:{feature}"),
        Severity::Warning => format!("warned:{feature}"),
        Severity::Error if diagnostic.code == ErrorCode::NotSupportedYet => format!("not_yet:{feature}"),
        Severity::Error => format!("refused:{feature}"),
    }
}

fn results_of(checked: &CheckedProject) -> BTreeSet<String> {
    verdicts(checked.resolution.spec.is_some(), checked.resolution.diagnostics.iter())
}

#[test]
fn every_real_file_produces_its_reviewed_result() {
    Corpus::all().iter().for_each(check_results);
}

fn check_results(corpus: &Corpus) {
    let rows: Vec<&Row> = corpus.rows.iter().filter(|row| row.status == "ok" && row.role != "testdata").collect();
    let rejected: Vec<&Row> =
        corpus.rows.iter().filter(|row| matches!(row.status.as_str(), "invalid" | "overlay")).collect();
    let mut found = BTreeMap::new();
    let mut explain = String::new();
    for row in rows.iter().chain(&rejected) {
        let checked = corpus.check_file(row);
        found.insert(row.name(), results_of(&checked).into_iter().collect::<Vec<_>>().join(" "));
        if std::env::var_os("JACO_EXPLAIN").is_some() {
            let lines =
                checked.resolution.diagnostics.iter().map(|d| format!("{}\t{}\t{d}\n", row.name(), result_tag(d)));
            explain.extend(lines);
        }
    }
    if let Some(path) = std::env::var_os("JACO_EXPLAIN") {
        std::fs::write(path, explain).unwrap();
    }
    for row in &rejected {
        assert!(!found[&row.name()].contains("accepted"), "{} must be refused", row.name());
    }
    print_counts(rows.len(), rows.iter().map(|row| found[&row.name()].as_str()));
    let refused = rows.iter().filter(|row| !found[&row.name()].starts_with("accepted")).count();
    assert!(refused * 100 <= rows.len(), "more than 1% of the files that Docker Compose accepts are refused");
    if std::env::var_os("JACO_BLESS").is_some() {
        let lines: String = found.iter().map(|(path, verdicts)| format!("{path}\t{verdicts}\n")).collect();
        std::fs::write(corpus.results_path(), format!("path\tverdicts\n{lines}")).unwrap();
    }
    let reviewed = std::fs::read_to_string(corpus.results_path()).unwrap_or_default();
    let reviewed: BTreeMap<&str, &str> = reviewed.lines().skip(1).filter_map(|line| line.split_once('\t')).collect();
    let differences: String = found
        .iter()
        .filter(|(path, verdicts)| reviewed.get(path.as_str()) != Some(&verdicts.as_str()))
        .map(|(path, verdicts)| {
            format!("{path}\n  reviewed: {}\n  found:    {verdicts}\n", reviewed.get(path.as_str()).unwrap_or(&"-"))
        })
        .collect();
    assert!(differences.is_empty(), "{differences}");
    assert_eq!(reviewed.len(), found.len(), "the list has files that the corpus has not");
}

fn print_counts<'a>(files: usize, verdicts: impl Iterator<Item = &'a str>) {
    let (mut accepted, mut noted, mut warned, mut not_yet, mut rejected) = (0, 0, 0, 0, 0);
    let mut features: BTreeMap<&str, usize> = BTreeMap::new();
    for line in verdicts {
        accepted += usize::from(line.starts_with("accepted"));
        noted += usize::from(line.contains("noted:"));
        warned += usize::from(line.contains("warned:"));
        rejected += usize::from(line.contains("refused:"));
        not_yet += usize::from(line.contains("not_yet:") && !line.contains("refused:"));
        line.split(' ').for_each(|result_tag| *features.entry(result_tag).or_default() += 1);
    }
    println!(
        "{files} real compose files: {accepted} accepted, {not_yet} wait for a later version only, {rejected} refused"
    );
    println!("({noted} have notes, {warned} have warnings); by verdict:");
    for (feature, count) in features {
        println!("{count:5}  {feature}");
    }
}

/// The daemon must build the same spec from the sent documents as the client does from the files.
#[test]
fn the_daemon_builds_the_same_spec_as_the_client() {
    for corpus in Corpus::all() {
        let mut compared = 0;
        for row in corpus.rows.iter().filter(|row| row.status == "ok") {
            let checked = corpus.check_file(row);
            let Some(project) = &checked.project else { continue };
            let received =
                resolve(&project.jaco_yaml, &project.compose_yaml, &SourceNames::default(), &Options::default());
            let sent = checked.resolution.spec;
            assert_eq!(sent.is_some(), received.spec.is_some(), "{}", row.name());
            assert_eq!(sent, received.spec, "{}", row.name());
            compared += 1;
        }
        assert!(compared > if corpus.is_external { 300 } else { 3 }, "only {compared} files could be read");
    }
}

/// Test data from other tools is intentionally unusual. It may be accepted or rejected, but must produce a spec or an
/// error.
#[test]
fn unusual_files_yield_a_spec_or_an_error() {
    for corpus in Corpus::all() {
        for row in corpus.rows.iter().filter(|row| row.role == "testdata") {
            let checked = corpus.check_file(row);
            assert!(checked.resolution.spec.is_some() || checked.resolution.diagnostics.has_errors(), "{}", row.name());
        }
    }
}
