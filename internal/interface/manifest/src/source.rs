//! Resolves the files of a project into the single compose document that is sent to the daemon.
//!
//! Each file is parsed and interpolated, its `include` and `extends` are resolved, and it is merged over the preceding
//! files. Profiles, `env_file` and environment keys without a value are resolved next. The daemon treats the result as
//! final, because it references no files or variables. If no step changes a file, it is sent byte for byte.
//!
//! Files are read only through [`Files`]. The size and number of files, the depth of `include` and `extends`, and the
//! size of the result are limited.

mod documents;
mod environment;
mod executables;
mod extends;
mod files;
mod include;
mod parsing_mode;
mod paths;
mod pre_start;
mod profiles;
mod project;
mod project_directory;
mod render;
mod request;
mod sandboxes;
mod seccomp;
mod shared_env;
mod variables;

#[cfg(test)]
mod tests;

pub use files::{Disk, Files, MapFiles, ReadError};
pub(crate) use parsing_mode::has_leave_marker;
pub use parsing_mode::{ParsingMode, client_comments, empty_comment, with_leave_marker, with_mode_marker};
pub(crate) use paths::normalize;
pub(crate) use paths::rebased;
pub(crate) use project::read;
pub use project::{COMPOSE_NAMES, MAX_TEXT_BYTES, Project, read_project};
pub(crate) use render::{finish_received, interpolated_service_keys};
pub use request::{PREVIEW_SUFFIX, PROJECT_VARIABLE, ProjectRequest};
pub use variables::COMPOSE_VARIABLES;
