//! Checks that the lab's `guides` suite references every command block in the README and the guides, and checks the
//! manual's links and length.

use std::collections::BTreeMap;
use std::path::Path;

use crate::workspace::{git_grep, workspace_root};

const GUIDES: [&str; 4] = ["README.md", "docs/tutorial", "docs/guides", "examples"];

/// A line in `tests/guides` that references a command block.
struct Step {
    verb: String,
    words: String,
    /// What follows the words, such as the name of a case.
    rest: String,
}

fn read(file: &str) -> String {
    std::fs::read_to_string(workspace_root().join(file)).unwrap()
}

/// Returns the text files under these paths, including uncommitted ones.
fn files(paths: &[&str]) -> Vec<String> {
    git_grep(&[&["--untracked", "-Il", "", "--"], paths].concat()).lines().map(str::to_owned).collect()
}

fn command_blocks(page: &str) -> Vec<&str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter(|block| block.starts_with("sh\n") || block.starts_with("\n$ ")).collect()
}

fn steps_by_page() -> BTreeMap<String, Vec<Step>> {
    let mut steps: BTreeMap<String, Vec<Step>> = BTreeMap::new();
    for script in files(&["tests/guides"]) {
        let mut page = String::new();
        for line in read(&script).lines().map(str::trim) {
            if let Some(named) = line.strip_prefix("page ") {
                named.clone_into(&mut page);
            }
            for verb in ["follow", "tested_by", "not_run"] {
                let Some((_, arguments)) = line.split_once(&format!("{verb} '")) else { continue };
                let (words, rest) = arguments.split_once('\'').unwrap();
                let step = Step { verb: verb.to_owned(), words: words.to_owned(), rest: rest.trim().to_owned() };
                steps.entry(page.clone()).or_default().push(step);
            }
        }
    }
    steps
}

#[test]
fn every_block_of_commands_has_its_step() {
    let mut steps = steps_by_page();
    let mut violations = Vec::new();
    for page in files(&GUIDES) {
        let text = read(&page);
        let steps = steps.remove(&page).unwrap_or_default();
        for block in command_blocks(&text) {
            if !steps.iter().any(|step| block.contains(&step.words)) {
                violations.push(format!("{page}: no script of tests/guides names this block:\n{block}"));
            }
        }
    }
    violations.extend(steps.keys().map(|page| format!("tests/guides names {page}, which is not a guide")));
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn every_tested_by_case_exists() {
    for step in steps_by_page().values().flatten().filter(|step| step.verb == "tested_by") {
        let definitions = git_grep(&["-lE", &format!("^(pub.* )?(fn )?{}\\(", step.rest), "--", "tests"]);
        assert!(!definitions.is_empty(), "there is no case {}", step.rest);
    }
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let summary = read("docs/SUMMARY.md");
    let mut missing = files(&["docs/*.md", ":!docs/SUMMARY.md"]);
    missing.retain(|page| !summary.contains(&format!("]({})", page.trim_start_matches("docs/"))));
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:?}");
}

#[test]
fn the_path_from_the_readme_to_production_has_at_most_5000_words() {
    let pages = ["tutorial/getting-started", "tutorial/production", "guides/traffic", "guides/backup", "guides/alerts"];
    let texts = pages.iter().map(|page| read(&format!("docs/{page}.md"))).chain([read("README.md")]);
    let words: usize = texts.map(|text| text.split_whitespace().count()).sum();
    assert!(words <= 5000, "it has {words}");
}

/// Returns the anchors of a page's headings, as GitHub generates them.
fn anchors(page: &str) -> Vec<String> {
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let plain = heading.replace("&lt;", "").replace("&gt;", "").replace(' ', "-").to_lowercase();
        plain.chars().filter(|letter| letter.is_alphanumeric() || ['-', '_'].contains(letter)).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn every_link_resolves_to_a_page_and_a_heading() {
    let mut broken = Vec::new();
    for page in files(&["*.md"]) {
        let text = read(&page);
        let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for target in targets.filter(|target| !target.starts_with("http")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { page.clone().into() } else { Path::new(&page).with_file_name(file) };
            let path = workspace_root().join(file);
            let has_heading = || anchors(&std::fs::read_to_string(&path).unwrap()).iter().any(|known| known == anchor);
            if !path.exists() || (!anchor.is_empty() && !has_heading()) {
                broken.push(format!("{page}: {target}"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
