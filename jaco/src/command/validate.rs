//! Implements `validate`, which checks jaco.yaml and the compose files locally, without a cluster.

use std::collections::BTreeMap;

use clap::Args;
use jaco_manifest::ParsingMode;
use jaco_project::{ProjectScan, ScannedPath};
use jaco_types::{ErrorCode, UserError};
use serde::Serialize;

use super::print_remarks;
use crate::failure::Failure;
use crate::files::builds;
use crate::files::manifest::{Texts, read, read_compose};
use crate::files::paths::{MOUNTED_EMPTY, PathChoices, missing_path_error, scan_paths};
use crate::files::project::Selection;
use crate::invocation::Invocation;
use crate::printer::{Format, Printable};
use crate::view::remark::Remark;

/// Arguments of `validate`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Alternative to the PATH argument.
    #[arg(long, value_name = "PATH", value_hint = clap::ValueHint::FilePath)]
    jaco: Option<String>,
    #[command(flatten)]
    files: Selection,
}

/// An error, warning or note in the result.
#[derive(Debug, Serialize)]
struct Finding {
    code: String,
    message: String,
    details: BTreeMap<String, String>,
}

impl From<&UserError> for Finding {
    fn from(error: &UserError) -> Self {
        Finding { code: error.code.as_str().to_owned(), message: error.message.clone(), details: error.details.clone() }
    }
}

impl From<&Remark> for Finding {
    fn from(remark: &Remark) -> Self {
        Finding { code: remark.code.clone(), message: remark.message.clone(), details: remark.details.clone() }
    }
}

/// The validation result.
#[derive(Debug, Serialize)]
struct Validation {
    valid: bool,
    errors: Vec<Finding>,
    warnings: Vec<Finding>,
    notes: Vec<Finding>,
}

impl Printable for Validation {
    /// Returns nothing, because errors, warnings and notes go to standard error.
    fn table(&self) -> String {
        String::new()
    }

    fn quiet(&self) -> String {
        String::new()
    }
}

pub fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let mut files = arguments.files.clone();
    if let Some(path) = &arguments.jaco {
        files.add(path);
    }
    let only_compose = !files.has_paths() && !files.compose.is_empty();
    let read = if only_compose { read_compose } else { read };
    let mut manifest = read(&files, invocation.environment());
    if !manifest.errors.is_empty() && !manifest.is_mode_explicit && files.reading.is_none() && !files.strict {
        // The files may be valid in an older mode, and only the cluster records which mode a deployment uses.
        let mut older = [ParsingMode::Compose, ParsingMode::Earlier].into_iter().map(|mode| {
            files.reading = Some(mode);
            read(&files, invocation.environment())
        });
        if let Some(mut valid) = older.find(|older| older.errors.is_empty()) {
            let warning = |error: &UserError| {
                Remark::plain("warning", format!("a new deployment would be rejected: {}", error.message))
            };
            valid.remarks.extend(manifest.errors.iter().map(warning));
            manifest = valid;
        }
    }
    // Files such as certificates are often created after validation, so problems with them are only warnings here.
    let (problems, warnings) = manifest.texts.as_ref().map(|texts| check_files(texts, invocation)).unwrap_or_default();
    manifest.remarks.extend(warnings.into_iter().map(|text| Remark::plain("warning", text)));
    for problem in problems {
        if files.strict {
            manifest.errors.push(problem);
        } else {
            manifest.remarks.push(Remark {
                severity: "warning",
                code: problem.code.to_string(),
                message: problem.message,
                details: problem.details,
            });
        }
    }
    let findings =
        |severity: &str| manifest.remarks.iter().filter(|r| r.severity == severity).map(Finding::from).collect();
    let validation = Validation {
        valid: manifest.errors.is_empty(),
        errors: manifest.errors.iter().map(Finding::from).collect(),
        warnings: findings("warning"),
        notes: findings("note"),
    };
    invocation.printer().show(&validation)?;
    if invocation.format() == Format::Table {
        print_remarks(invocation, &manifest.remarks);
    }
    if manifest.errors.is_empty() { Ok(()) } else { Err(Failure::Errors(manifest.errors)) }
}

/// Returns what would stop a first apply in the files that the project mounts and builds, and the warnings about them.
fn check_files(texts: &Texts, invocation: &Invocation<'_>) -> (Vec<UserError>, Vec<String>) {
    let ProjectScan { mut errors, missing, paths, warnings, .. } = scan_paths(texts, PathChoices::default(), Vec::new);
    errors.extend(missing.iter().map(|path| missing_path_error(path, MOUNTED_EMPTY)));
    for (path, scanned) in paths {
        if let ScannedPath::LiveData(reason) = scanned {
            let text =
                format!("{path}: {reason}; the first apply requires `--copy-data {path}` or `--empty-data {path}`");
            errors.push(UserError::new(ErrorCode::ProjectFileInvalid, text).with("path", path));
        }
    }
    errors.extend(builds::check(texts, invocation).err());
    (errors, warnings)
}
