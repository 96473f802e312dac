//! Finds, reads and checks the user's files: `jaco.yaml` and compose files.

pub mod local;
pub mod manifest;
pub mod project;
mod second_name;
pub mod survey;
pub mod tree;
pub mod upload;
