//! Compares how Docker Compose and this crate parse the real files in the corpus, value by value.
//!
//! `JACO_COMPOSE` is the path of the Docker Compose binary, and defaults to where `.ci/install` puts it. Only the
//! differences listed in `docs/reference/compose.md` are allowed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use jaco_manifest::model::Options;
use jaco_manifest::{Disk, ProjectRequest, check};
use jaco_types::{Mount, ServiceSpec};
use serde_json::Value;

use crate::corpus::{Corpus, Row};

/// The settings of one service as strings, by name.
type Values = BTreeMap<String, String>;

const NAME: &str = "corpus";

fn run_compose_config(binary: &Path, file: &Path, variables: &[(String, String)]) -> Option<BTreeMap<String, Values>> {
    let dir = file.parent()?;
    let mut command = Command::new(binary);
    command.env_clear().envs(variables.iter().cloned()).env("PWD", dir).current_dir(dir);
    let output = command
        .args(["-p", NAME, "--profile", "*", "-f"])
        .arg(file)
        .args(["config", "--format", "json"])
        .output()
        .unwrap();
    // The output is itself a compose file, so its dollar signs are doubled.
    let project: Value = serde_json::from_str(&String::from_utf8(output.stdout).ok()?.replace("$$", "$")).ok()?;
    Some(
        project["services"]
            .as_object()?
            .iter()
            .map(|(name, service)| (name.clone(), compose_values(service)))
            .collect(),
    )
}

fn compose_values(service: &Value) -> Values {
    let mut values = Values::new();
    for key in ["image", "user", "working_dir", "hostname", "container_name"] {
        values.extend(
            service[key].as_str().filter(|text| !text.is_empty()).map(|text| (key.to_owned(), text.to_owned())),
        );
    }
    for key in ["environment", "labels"] {
        let pairs = service[key].as_object().into_iter().flatten();
        values.extend(pairs.filter_map(|(name, value)| Some((format!("{key}.{name}"), value.as_str()?.to_owned()))));
    }
    for key in ["command", "entrypoint"] {
        let words = service[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        values.extend(words.enumerate().map(|(index, word)| (format!("{key}.{index}"), word.to_owned())));
    }
    for mount in service["volumes"].as_array().into_iter().flatten() {
        let source = if mount["type"] == "volume" {
            mount["source"].as_str().unwrap_or("anonymous")
        } else {
            mount["type"].as_str().unwrap()
        };
        values.insert(
            format!(
                "mount.{}",
                Path::new(mount["target"].as_str().unwrap()).components().collect::<PathBuf>().display()
            ),
            source.to_owned(),
        );
    }
    let is_open = |port: &&Value| matches!(port["host_ip"].as_str(), None | Some("0.0.0.0" | "::"));
    for port in service["ports"].as_array().into_iter().flatten().filter(is_open) {
        if let Some(published) =
            port["published"].as_str().and_then(|range| range.split('-').next()).filter(|first| *first != "0")
        {
            values.insert(
                format!("port.{published}/{}", port["protocol"].as_str().unwrap_or("tcp")),
                port["target"].to_string(),
            );
        }
    }
    values.extend(
        service["depends_on"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, _)| (format!("depends_on.{name}"), String::new())),
    );
    values
}

fn own_values(service: &ServiceSpec, theirs: &Values) -> Values {
    let (container, mut values) = (&service.container, Values::new());
    // For a service with only `build`, each tool generates its own image name.
    let image = theirs.contains_key("image").then(|| container.image.clone());
    let texts = [
        ("image", &image),
        ("user", &container.user),
        ("working_dir", &container.working_dir),
        ("hostname", &container.hostname),
        ("container_name", &container.container_name),
    ];
    values.extend(
        texts
            .into_iter()
            .filter_map(|(key, text)| Some((key.to_owned(), text.clone().filter(|text| !text.is_empty())?))),
    );
    values.extend(container.environment.iter().map(|(name, value)| (format!("environment.{name}"), value.clone())));
    values.extend(container.labels.iter().map(|(name, value)| (format!("labels.{name}"), value.clone())));
    for (key, words) in [("command", &container.command), ("entrypoint", &container.entrypoint)] {
        values.extend(words.iter().flatten().enumerate().map(|(index, word)| (format!("{key}.{index}"), word.clone())));
    }
    for mount in &container.mounts {
        let source = match mount {
            Mount::Volume { source, .. } => source.as_str(),
            Mount::Anonymous { .. } => "anonymous",
            Mount::Bind { .. } | Mount::Project(_) => "bind",
            Mount::Tmpfs(_) => "tmpfs",
        };
        values.insert(format!("mount.{}", mount.target()), source.to_owned());
    }
    values.extend(
        service
            .ports
            .iter()
            .map(|port| (format!("port.{}/{}", port.host_port, port.protocol.as_str()), port.target.to_string())),
    );
    values.extend(service.depends_on.keys().map(|name| (format!("depends_on.{name}"), String::new())));
    values
}

/// Returns whether this is one of the documented differences.
fn is_listed(key: &str, ours: &Values, theirs: &Values) -> bool {
    let (kind, _) = key.split_once('.').unwrap_or((key, ""));
    match (kind, ours.get(key), theirs.get(key)) {
        ("environment" | "labels", Some(our), Some(their)) => {
            let is_same_number =
                our.parse::<f64>().is_ok_and(|number| our.starts_with('0') || their.parse() == Ok(number));
            let is_same_boolean = matches!(their.as_str(), "true" | "false") && our.eq_ignore_ascii_case(their);
            is_same_number
                || is_same_boolean
                || our.strip_suffix('\n') == Some(their)
                || (our.is_empty() && their.starts_with('#'))
        }
        // Docker Compose adds these when it starts the service.
        ("environment", Some(_), None) if ours.values().any(|value| value.contains(":12434/")) => {
            key.ends_with("_URL") || key.contains("MODEL")
        }
        ("mount", Some(_), None) => key == "mount./var/run/docker.sock",
        ("command" | "entrypoint", ..) => {
            let mut words = ours.iter().filter(|(name, _)| name.starts_with(kind)).map(|(_, word)| word);
            words.any(|word| word.contains('\\') || matches!(word.as_str(), "&&" | "||" | "|" | ";" | ">"))
        }
        _ => false,
    }
}

/// Returns the number of compared values and the differences, or `None` unless both tools accept the file unmodified.
fn compare(binary: &Path, corpus: &Corpus, row: &Row) -> Option<(usize, Vec<String>)> {
    let file = corpus.root.join(row.name()).canonicalize().unwrap();
    let variables = corpus.variables.get(&row.name()).cloned().unwrap_or_default();
    let request = ProjectRequest {
        compose: vec![file.to_str()?.to_owned()],
        profiles: vec!["*".to_owned()],
        variables: variables.iter().cloned().chain([("COMPOSE_PROJECT_NAME".to_owned(), NAME.to_owned())]).collect(),
        current_dir: Some("/".to_owned()),
        ..ProjectRequest::default()
    };
    let project = check(&Disk::new("/"), &request, &Options::default()).project?;
    let spec =
        jaco_manifest::resolve("deployment: corpus", &project.compose_yaml, &Default::default(), &Options::default())
            .spec?;
    let theirs = run_compose_config(binary, &file, &variables)?;
    assert!(spec.services.keys().map(|name| name.as_str()).eq(theirs.keys()), "{}", row.name());
    let (mut compared, mut differences) = (0, Vec::new());
    for ((name, service), theirs) in spec.services.iter().zip(theirs.values()) {
        let ours = own_values(service, theirs);
        let keys = ours.keys().chain(theirs.keys().filter(|key| !ours.contains_key(*key)));
        for key in keys
            .inspect(|_| compared += 1)
            .filter(|key| ours.get(*key) != theirs.get(*key) && !is_listed(key, &ours, theirs))
        {
            differences.push(format!(
                "{} {name} {key}: {:?}, with compose {:?}",
                row.name(),
                ours.get(key),
                theirs.get(key)
            ));
        }
    }
    Some((compared, differences))
}

#[test]
fn docker_compose_reads_the_same_values_from_real_files() {
    const TEST: &str = "docker_compose_reads_the_same_values_from_real_files";
    let binary = PathBuf::from(
        std::env::var_os("JACO_COMPOSE").unwrap_or_else(|| "/var/cache/jaco-lab/sid/docker-compose".into()),
    );
    if !binary.exists() {
        println!("SKIPPED {TEST}: there is no {} (set JACO_COMPOSE)", binary.display());
        return;
    }
    for corpus in Corpus::all() {
        let rows = corpus.rows.iter().filter(|row| row.status == "ok" && row.role != "testdata");
        let (counts, differences): (Vec<usize>, Vec<Vec<String>>) =
            rows.filter_map(|row| compare(&binary, &corpus, row)).unzip();
        println!("{} values of {} files were compared", counts.iter().sum::<usize>(), counts.len());
        assert_eq!(differences.concat().join("\n"), "");
        assert!(counts.len() > if corpus.is_external { 250 } else { 3 }, "only {} files were compared", counts.len());
    }
}
