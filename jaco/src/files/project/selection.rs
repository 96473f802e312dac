//! Defines the flags that select a project's files and variables.

use std::path::Path;

use clap::{Args, ValueHint};
use jaco_manifest::{COMPOSE_VARIABLES, ParsingMode, ProjectRequest};
use jaco_types::{DeploymentName, ErrorCode, UserError};

use crate::files::shell;
use crate::global::Environment;

/// The file arguments that `apply` and `validate` share.
#[derive(Debug, Clone, Default, Args)]
pub struct Selection {
    /// jaco.yaml, compose file or directory [default: current directory].
    #[arg(value_hint = ValueHint::AnyPath)]
    path: Option<String>,
    /// Same as PATH; multiple compose files are merged.
    #[arg(short, long, alias = "filename", value_name = "PATH", value_hint = ValueHint::AnyPath)]
    file: Vec<String>,
    /// Use this compose file instead of the one next to jaco.yaml.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    pub compose: Vec<String>,
    /// Deploy the same files as a separate deployment with this name.
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<DeploymentName>,
    /// Enable this compose profile.
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Set a variable; NAME alone uses the shell's value.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Use this env file instead of the project's own.
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    env_file: Vec<String>,
    /// Let shell variables override those from files.
    #[arg(long)]
    pub shell_variables: bool,
    /// Switch the deployment's compatibility mode: compose-up, compose or earlier.
    #[arg(long, value_name = "MODE", value_parser = parse_mode)]
    pub reading: Option<ParsingMode>,
    /// Treat notes and warnings as errors.
    #[arg(long)]
    pub strict: bool,
    /// For the daemon: the root of an untrusted checkout, outside which the manifests may read nothing.
    #[arg(long, hide = true, requires = "git_source")]
    pub checkout: Option<std::path::PathBuf>,
    /// For the daemon: the name of the Git source, which must be the deployment's name.
    #[arg(long, hide = true)]
    pub git_source: Option<DeploymentName>,
    /// Whether the files are read for the preview named by `project_name`.
    #[arg(skip)]
    pub is_preview: bool,
    /// Paths that the preview may read although git does not track them.
    #[arg(skip)]
    pub allowed_untracked: Vec<String>,
    /// Whether the preview's manifests may read files outside the git working tree.
    #[arg(skip)]
    pub allows_outside: bool,
}

fn parse_mode(word: &str) -> Result<ParsingMode, &'static str> {
    ParsingMode::parse(word).ok_or("expected `compose-up`, `compose` or `earlier`")
}

impl Selection {
    /// Adds a path from another option.
    pub fn add(&mut self, path: &str) {
        self.file.push(path.to_owned());
    }

    /// Returns the request to read the project, without the file paths yet.
    ///
    /// Fails with `usage` for `-e NAME` if that environment variable is not set.
    pub fn request(&self, environment: Environment<'_>) -> Result<ProjectRequest, UserError> {
        let variable = |given: &String| match given.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => environment(given).map(|value| (given.clone(), value)).ok_or_else(|| {
                let text = format!("-e {given}: this environment variable is not set; use -e {given}=VALUE");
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
            parsing_mode: self.reading.unwrap_or(ParsingMode::ComposeUp),
            current_dir: current_directory(environment),
            is_preview: self.is_preview,
            ..ProjectRequest::default()
        })
    }

    /// Returns a copy that also sets these variables from the shell, as if they were passed with `-e`.
    pub fn with_shell_values(&self, names: &[String], environment: Environment<'_>) -> Selection {
        let given = names.iter().map(|name| format!("{name}={}", shell::value(name, environment).unwrap_or_default()));
        Selection { env: self.env.iter().cloned().chain(given).collect(), ..self.clone() }
    }

    /// Returns whether `-e` sets this variable.
    pub fn sets_variable(&self, variable: &str) -> bool {
        self.env.iter().any(|given| given.split('=').next() == Some(variable))
    }

    /// Returns the paths from `PATH` and `--file`.
    pub(super) fn paths(&self) -> impl Iterator<Item = &String> {
        self.path.iter().chain(&self.file)
    }

    /// Returns the same selection for a preview.
    pub fn as_preview(&self) -> Selection {
        Selection { is_preview: true, ..self.clone() }
    }

    /// Returns whether the user specified files with `PATH` or `--file`, rather than only with `--compose`.
    pub fn has_paths(&self) -> bool {
        self.path.is_some() || !self.file.is_empty()
    }
}

/// Returns the current directory as the shell reports it, without resolving symlinks.
fn current_directory(environment: Environment<'_>) -> Option<String> {
    let real = std::env::current_dir().ok()?;
    let logical = environment("PWD").filter(|logical| {
        logical.starts_with('/') && Path::new(logical).canonicalize().is_ok_and(|target| target == real)
    });
    logical.or_else(|| real.to_str().map(str::to_owned))
}
