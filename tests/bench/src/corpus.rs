//! (f) Measures `jaco validate` on real compose files.
//!
//! In-process validation is compared with only loading the YAML, and runs of `jaco` with the same number of runs of
//! `/bin/true`. The files belong to other projects and are not part of this repository. `JACO_COMPOSE_CORPUS` names
//! their directory; the default is `../shared/corpus/compose-dev`, next to the workspace.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::Context;
use jaco_lab::binary_path;
use jaco_manifest::model::Options;
use jaco_manifest::yaml::{Budget, load};
use jaco_manifest::{Disk, ProjectRequest, check};
use serde_json::json;

use crate::report::{Figure, Measure, Report};
use crate::stats::{median, paired_ratio};
use crate::{Settings, progress};

const TITLE: &str = "(f) validate over the corpus";

/// A compose file: its project directory and its path within that directory.
struct File {
    directory: PathBuf,
    path: String,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let root = std::env::var_os("JACO_COMPOSE_CORPUS").map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/corpus/compose-dev"),
        PathBuf::from,
    );
    let Ok(index) = std::fs::read_to_string(root.join("INDEX.tsv")) else {
        report.skip(TITLE, format!("no compose files at {} (set JACO_COMPOSE_CORPUS)", root.display()));
        return Ok(());
    };
    let files = files(&root, &index);
    anyhow::ensure!(!files.is_empty(), "{} lists no files", root.display());
    in_process(settings, report, &files)?;
    via_cli(settings, report, &files)
}

/// Returns the files of complete, real projects.
fn files(root: &Path, index: &str) -> Vec<File> {
    let mut lines = index.lines();
    let header: Vec<&str> = lines.next().unwrap_or_default().split('\t').collect();
    lines
        .map(|line| header.iter().copied().zip(line.split('\t')).collect::<BTreeMap<_, _>>())
        .filter(|row| row.get("status") == Some(&"ok") && row.get("role") != Some(&"testdata"))
        .filter_map(|row| Some(File { directory: root.join(row.get("repo")?), path: (*row.get("path")?).to_owned() }))
        .collect()
}

fn in_process(settings: &Settings, report: &mut Report, files: &[File]) -> anyhow::Result<()> {
    let (mut ours, mut baseline) = (Vec::new(), Vec::new());
    for _ in 0..settings.rounds(7, 2) {
        let begun = Instant::now();
        for file in files {
            let bytes = std::fs::read(file.directory.join(&file.path)).with_context(|| file.path.clone())?;
            let _loaded = std::hint::black_box(load(&file.path, &bytes, Budget::default()));
        }
        baseline.push(begun.elapsed().as_secs_f64());
        let begun = Instant::now();
        for file in files {
            let request = ProjectRequest {
                compose: vec![file.path.clone()],
                profiles: vec!["*".to_owned()],
                ..Default::default()
            };
            std::hint::black_box(check(&Disk::new(&file.directory), &request, &Options::default()));
        }
        ours.push(begun.elapsed().as_secs_f64());
    }
    add_figure(
        report,
        &Pass { files: files.len(), name: "in process", baseline_name: "read + load the YAML" },
        &ours,
        &baseline,
    );
    Ok(())
}

fn via_cli(settings: &Settings, report: &mut Report, files: &[File]) -> anyhow::Result<()> {
    let (mut ours, mut baseline) = (Vec::new(), Vec::new());
    let run_quietly = |command: &mut Command| -> anyhow::Result<()> {
        // Ignore the exit code, because some files in the corpus fail validation.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status()?;
        Ok(())
    };
    for _ in 0..settings.rounds(3, 1) {
        let begun = Instant::now();
        for _ in files {
            run_quietly(&mut Command::new("/bin/true"))?;
        }
        baseline.push(begun.elapsed().as_secs_f64());
        let begun = Instant::now();
        for file in files {
            let mut command = Command::new(binary_path("jaco"));
            command.current_dir(&file.directory).args(["validate", "--profile", "*", "--compose", &file.path]);
            run_quietly(&mut command).context("jaco validate")?;
        }
        ours.push(begun.elapsed().as_secs_f64());
    }
    add_figure(
        report,
        &Pass { files: files.len(), name: "with jaco validate", baseline_name: "as many runs of /bin/true" },
        &ours,
        &baseline,
    );
    Ok(())
}

/// Describes one pass over all files.
struct Pass {
    files: usize,
    name: &'static str,
    baseline_name: &'static str,
}

fn add_figure(report: &mut Report, pass: &Pass, ours: &[f64], baseline: &[f64]) {
    let measure = |seconds: &[f64]| {
        let total = median(seconds);
        Measure::of(pass.files as f64 / total.max(f64::MIN_POSITIVE))
            .detail(format!("{total:.3} s in total"))
            .numbers(json!({ "files": pass.files, "total_seconds": total, "rounds": seconds }))
    };
    progress(&format!("  {} files {}: {:.3} s", pass.files, pass.name, median(ours)));
    report.add(Figure {
        part: 'f',
        name: format!("validate {} files, {}", pass.files, pass.name),
        unit: "files/s",
        ours: measure(ours),
        baseline: Some((pass.baseline_name.to_owned(), measure(baseline))),
        // Rates are the inverse of times.
        ratio: Some(paired_ratio(baseline, ours)),
        threshold: None,
        note: String::new(),
    });
}
