//! Fuzzes the project parsers. Each target checks a property that must hold for every input.

use crate::envfile::{self, Format};
use crate::interpolate::{MAX_EXPANSION_BYTES, Template};
use crate::model::Options;
use crate::yaml::{Budget, emit, is_equivalent, load};
use crate::{MapFiles, ProjectRequest, SourceNames, check, resolve};

/// The prefix of the line that starts each file of a project. The file's path follows it.
const FILE: &str = "=== ";

fn seeds(target: &str) -> Vec<Vec<u8>> {
    let directory = std::fs::read_dir(format!("{}/tests/fuzz-seeds/{target}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let paths = std::collections::BTreeSet::from_iter(directory.map(|entry| entry.unwrap().path()));
    paths.iter().map(|path| std::fs::read(path).unwrap()).collect()
}

/// Any document that loads can be serialized, and loads back as the same tree.
#[test]
fn fuzz_yaml() {
    jaco_fuzz::fuzz(seeds("yaml"), |data| {
        if let Ok(node) = load("fuzz", data, Budget::default()) {
            let text = emit(&node);
            let budget = Budget { text_bytes: usize::MAX, ..Budget::default() };
            match load("fuzz", text.as_bytes(), budget) {
                Ok(again) => assert!(is_equivalent(&node, &again), "another tree: {text}"),
                Err(problems) => panic!("what was written does not load: {problems:?}\n{text}"),
            }
        }
    });
}

/// A string with its dollar signs doubled expands to the original string.
#[test]
fn fuzz_interpolate() {
    jaco_fuzz::fuzz(seeds("interpolate"), |data| {
        let text = String::from_utf8_lossy(data);
        let lookup = |name: &str| if name.len().is_multiple_of(2) { Some(name.to_lowercase()) } else { None };
        if let Ok(template) = Template::parse(&text) {
            let _expanded = template.expand(&lookup, MAX_EXPANSION_BYTES);
        }
        let literal = Template::parse(&text.replace('$', "$$")).and_then(|t| t.expand(&lookup, MAX_EXPANSION_BYTES));
        assert_eq!(literal.map(|expanded| expanded.text).as_deref(), Ok(&*text));
    });
}

/// In both formats, every variable has a name and a line.
#[test]
fn fuzz_envfile() {
    jaco_fuzz::fuzz(seeds("envfile"), |data| {
        let outer = |name: &str| (name == "OUTER").then(|| "outside".to_owned());
        for format in [Format::Dotenv, Format::Raw] {
            if let Ok(file) = envfile::parse("fuzz", data, format, &outer) {
                assert!(file.variables.iter().all(|variable| !variable.name.is_empty() && variable.line > 0));
            }
        }
    });
}

/// For a multi-file project, the daemon builds the same spec from the sent documents as the client does from the files.
#[test]
fn fuzz_project() {
    jaco_fuzz::fuzz(seeds("project"), |data| {
        let text = String::from_utf8_lossy(data);
        let mut files: Vec<(String, String)> = Vec::new();
        for line in text.split_inclusive('\n') {
            match line.strip_prefix(FILE) {
                Some(path) => files.push((path.trim().to_owned(), String::new())),
                None => match files.last_mut() {
                    Some((_, content)) => content.push_str(line),
                    None => files.push(("compose.yml".to_owned(), line.to_owned())),
                },
            }
        }
        if files.iter().all(|(path, _)| path != "jaco.yaml") {
            files.push(("jaco.yaml".to_owned(), "deployment: fuzz\n".to_owned()));
        }
        let request = ProjectRequest {
            jaco_path: Some("jaco.yaml".to_owned()),
            profiles: vec!["on".to_owned()],
            ..ProjectRequest::default()
        };
        let options = Options::default();
        let checked = check(&MapFiles::new(files), &request, &options);
        if let Some(project) = checked.project {
            let received = resolve(&project.jaco_yaml, &project.compose_yaml, &SourceNames::default(), &options);
            assert_eq!(checked.resolution.spec, received.spec, "sent: {}", project.compose_yaml);
        }
    });
}

/// The input is the two documents that a daemon receives, separated by a `=== ` line. There is never a spec if there
/// are errors.
#[test]
fn fuzz_received() {
    jaco_fuzz::fuzz(seeds("received"), |data| {
        let text = String::from_utf8_lossy(data);
        let (jaco, compose) = text.split_once(FILE).unwrap_or(("deployment: fuzz\n", &text));
        let compose = compose.split_once('\n').map_or(compose, |(_, compose)| compose);
        let resolution = resolve(jaco, compose, &SourceNames::default(), &Options::default());
        assert!(resolution.spec.is_none() || !resolution.diagnostics.has_errors());
    });
}
