//! Finds, reads and checks the user's files: `jaco.yaml` and compose files.

pub mod builds;
pub mod manifest;
pub mod paths;
pub mod project;
mod second_name;
pub mod upload;
