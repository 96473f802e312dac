//! Defines the files and options with which a caller reads a project.

use super::parsing_mode::ParsingMode;
use crate::interpolate::Variables;

/// The variable that sets the project name.
pub const PROJECT_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// The suffix of the file that a preview (a short-lived copy of a deployment) reads instead of an env file or a secret
/// file.
pub const PREVIEW_SUFFIX: &str = ".preview";

/// The files of a project and the options for reading them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectRequest {
    /// The path of `jaco.yaml`, or `None` to validate a compose file on its own.
    pub jaco_path: Option<String>,
    /// The compose file paths. Later files override earlier ones. If empty, the default names next to `jaco.yaml` are
    /// used.
    pub compose: Vec<String>,
    /// The active profiles. `*` enables all profiles.
    pub profiles: Vec<String>,
    /// Env files to use instead of the project's own. Later files override earlier ones.
    pub env_files: Vec<String>,
    /// Explicitly passed variables, which take precedence over all files.
    pub variables: Variables,
    /// The [`COMPOSE_VARIABLES`](super::COMPOSE_VARIABLES) that are set in the shell.
    pub compose_variables: Variables,
    /// Whether to parse as Docker Compose does, or as earlier JACO versions did.
    pub parsing_mode: ParsingMode,
    /// The fallback for `${COMPOSE_PROJECT_NAME}` if the project does not define that variable.
    pub project_name: Option<String>,
    /// The absolute path of the working directory, for `${PWD}`.
    pub current_dir: Option<String>,
    /// Whether the files are read for a preview, which uses none of the env files of the deployment that it copies.
    pub is_preview: bool,
}
