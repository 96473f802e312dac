//! Finds, reads and validates the project files: `jaco.yaml` and compose files.

pub mod builds;
pub mod deployed;
mod local_build;
pub mod manifest;
pub mod paths;
pub mod project;
pub mod push;
mod rename;
mod saved_image;
mod shell;
pub mod upload;
