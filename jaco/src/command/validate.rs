//! Implements `validate`, which checks jaco.yaml and the compose files locally, without a cluster.

use std::collections::BTreeMap;

use clap::Args;
use jaco_types::UserError;
use serde::Serialize;

use super::print_remarks;
use crate::failure::Failure;
use crate::files::manifest::{read, read_compose};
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
    if !manifest.errors.is_empty() && !manifest.is_mode_explicit && files.reading.is_none() {
        // Try again in the parsing mode of earlier JACO releases (`--reading earlier`). The files may be valid in that
        // mode, and only the cluster records which mode a deployment uses.
        files.reading = Some(jaco_manifest::ParsingMode::Earlier);
        let mut earlier = read(&files, invocation.environment());
        if earlier.errors.is_empty() {
            let warning = |error: &UserError| {
                Remark::plain("warning", format!("a new deployment would be rejected: {}", error.message))
            };
            earlier.remarks.extend(manifest.errors.iter().map(warning));
            manifest = earlier;
        }
    }
    // Files such as certificates are often created after validation, so problems with them are only warnings here.
    let paths = manifest.texts.as_ref().map(|texts| scan_paths(texts, PathChoices::default(), Vec::new));
    let paths = paths.unwrap_or_default();
    for problem in
        paths.errors.into_iter().chain(paths.missing.iter().map(|path| missing_path_error(path, MOUNTED_EMPTY)))
    {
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
