//! Defines the flags that `git add` and `git set` share, and reads the files that they name.

use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use jaco_proto::v1::GitSettings;
use jaco_proto::v1::git_settings::Values;
use jaco_types::{ErrorCode, UserError};

use crate::secret::{read_file, read_value};

/// The settings of a source.
#[derive(Debug, Args)]
pub struct Settings {
    /// The branch to deploy; main by default.
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
    /// The project directory within the repository.
    #[arg(long, value_name = "PATH")]
    directory: Option<String>,
    /// Apply this jaco.yaml or compose file (repeatable).
    #[arg(short, long, value_name = "PATH")]
    file: Vec<String>,
    /// Enable this compose profile (repeatable).
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
    /// Store this local file, and provide it as .env; - reads stdin.
    #[arg(long, value_name = "LOCAL", value_hint = ValueHint::FilePath)]
    env_file: Option<PathBuf>,
    /// Store a local file, and provide it at PATH (repeatable).
    #[arg(long, value_name = "PATH[=LOCAL]", value_hint = ValueHint::FilePath)]
    secret_file: Vec<String>,
    /// Deploy matching branches as previews, such as 'feature/*' (repeatable).
    #[arg(long, value_name = "PATTERN")]
    previews: Vec<String>,
    /// Like --env-file, for the previews.
    #[arg(long, value_name = "LOCAL", value_hint = ValueHint::FilePath)]
    preview_env_file: Option<PathBuf>,
    /// Allow host access, and so root on every node, to anyone who can push to the branch.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    allow_privileged: Option<bool>,
    /// Trust only the SSH host keys in this file.
    #[arg(long, value_name = "LOCAL", value_hint = ValueHint::FilePath)]
    known_hosts: Option<PathBuf>,
}

impl Settings {
    pub(super) async fn read(&self) -> Result<GitSettings, UserError> {
        let values = |values: &Vec<String>| (!values.is_empty()).then(|| Values { values: values.clone() });
        let mut settings = GitSettings {
            branch: self.branch.clone(),
            directory: self.directory.clone(),
            files: values(&self.file),
            profiles: values(&self.profile),
            previews: values(&self.previews),
            allows_privileged: self.allow_privileged,
            known_hosts: self.known_hosts.as_deref().map(read_file).transpose()?,
            ..GitSettings::default()
        };
        let env_files = [(".env", &self.env_file), (".env.preview", &self.preview_env_file)];
        let env_files = env_files.into_iter().filter_map(|(path, local)| Some((path, local.clone()?)));
        let secret_files = self.secret_file.iter().map(|given| given.split_once('=').unwrap_or((given, given)));
        for (path, local) in env_files.chain(secret_files.map(|(path, local)| (path, local.into()))) {
            let invalid = |text: String| UserError::new(ErrorCode::Usage, text);
            if local != Path::new("-") && !local.exists() {
                return Err(invalid(format!("the local file for {path} does not exist")));
            }
            let content = read_value(Some(local), "Content").await;
            let content = content.map_err(|error| invalid(format!("{path}: {}", error.message)))?;
            // This is what `echo "$(COMMAND)"` prints when the command fails.
            if content.trim_ascii().is_empty() {
                return Err(invalid(format!("{path}: the value is empty, so nothing was changed")));
            }
            settings.secret_files.insert(path.to_owned(), content);
        }
        Ok(settings)
    }
}
