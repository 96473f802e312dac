//! Defines the flags that choose the files and variables of a project.

use std::path::Path;

use clap::{Args, ValueHint};
use jaco_manifest::{COMPOSE_VARIABLES, ProjectRequest, Reading};
use jaco_types::{DeploymentName, ErrorCode, UserError};

use crate::files::shell;
use crate::global::Environment;

/// The arguments about files that `apply` and `validate` share.
#[derive(Debug, Clone, Default, Args)]
pub struct Selection {
    /// jaco.yaml, compose file or folder [default: this one].
    #[arg(value_hint = ValueHint::AnyPath)]
    path: Option<String>,
    /// The same as PATH; several compose files are merged.
    #[arg(short, long, alias = "filename", value_name = "PATH", value_hint = ValueHint::AnyPath)]
    file: Vec<String>,
    /// Compose file in place of the one by jaco.yaml.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    pub compose: Vec<String>,
    /// Make a second deployment of this name from the files.
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<DeploymentName>,
    /// Take in the services of this compose profile.
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Variable for the files; NAME alone: as in the shell.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// File of variables in place of the project's own.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    env_file: Vec<String>,
    /// Let the shell's variables win over those of files.
    #[arg(long)]
    pub shell_variables: bool,
    /// How to read the files: compose, or earlier.
    #[arg(long, value_name = "WAY", value_parser = parse_reading)]
    pub reading: Option<Reading>,
    /// Refuse what would only be noted or warned of.
    #[arg(long)]
    pub strict: bool,
    /// The files are read for the preview that `project_name` names.
    #[arg(skip)]
    pub is_preview: bool,
    /// The paths that the preview gets although git does not track them.
    #[arg(skip)]
    pub allowed_untracked: Vec<String>,
    /// Its manifests may read files outside of the git working tree.
    #[arg(skip)]
    pub allows_outside: bool,
}

fn parse_reading(word: &str) -> Result<Reading, &'static str> {
    Reading::parse(word).ok_or("it is compose or earlier")
}

impl Selection {
    /// Adds a path that was given by another option.
    pub fn add(&mut self, path: &str) {
        self.file.push(path.to_owned());
    }

    /// The request to read the project, still without the paths of its files.
    ///
    /// Errors: `usage` for `-e NAME` when the shell has no such variable.
    pub fn request(&self, environment: Environment<'_>) -> Result<ProjectRequest, UserError> {
        let variable = |given: &String| match given.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => environment(given).map(|value| (given.clone(), value)).ok_or_else(|| {
                let text = format!("-e {given}: this shell has no value for it; -e {given}=VALUE gives it one");
                UserError::new(ErrorCode::Usage, text).with("variable", given)
            }),
        };
        Ok(ProjectRequest {
            profiles: self.profile.clone(),
            env_files: self.env_file.clone(),
            variables: self.env.iter().map(variable).collect::<Result<_, _>>()?,
            compose_variables: COMPOSE_VARIABLES
                .iter()
                .filter_map(|name| Some(((*name).to_owned(), shell::value(name, environment)?)))
                .collect(),
            reading: self.reading.unwrap_or_default(),
            current_folder: current_folder(environment),
            is_preview: self.is_preview,
            ..ProjectRequest::default()
        })
    }

    /// The same, with the shell's values of these variables as if `-e` gave them.
    pub fn with_shell_values(&self, names: &[String], environment: Environment<'_>) -> Selection {
        let given = names.iter().map(|name| format!("{name}={}", shell::value(name, environment).unwrap_or_default()));
        Selection { env: self.env.iter().cloned().chain(given).collect(), ..self.clone() }
    }

    /// Whether `-e` gives this variable.
    pub fn gives(&self, variable: &str) -> bool {
        self.env.iter().any(|given| given.split('=').next() == Some(variable))
    }

    /// The paths that the user has named by `PATH` and `--file`.
    pub(super) fn paths(&self) -> impl Iterator<Item = &String> {
        self.path.iter().chain(&self.file)
    }

    /// The same selection for a preview.
    pub fn as_preview(&self) -> Selection {
        Selection { is_preview: true, ..self.clone() }
    }

    /// Whether the user named files by `PATH` or `--file`, and not only by `--compose`.
    pub fn has_paths(&self) -> bool {
        self.path.is_some() || !self.file.is_empty()
    }
}

/// The current folder as the shell names it, with the links through which it has come there.
fn current_folder(environment: Environment<'_>) -> Option<String> {
    let real = std::env::current_dir().ok()?;
    let typed = environment("PWD")
        .filter(|typed| typed.starts_with('/') && Path::new(typed).canonicalize().is_ok_and(|target| target == real));
    typed.or_else(|| real.to_str().map(str::to_owned))
}
