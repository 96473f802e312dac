//! Checks that a host meets the requirements for a node.
//!
//! `gather` collects facts about the host, and the pure `evaluate` turns them into check results.

mod config;
mod engine;
mod evaluate;
mod facts;
mod gather;
mod installation;
mod listeners;
mod mesh;
mod pool;
mod report;
mod routes;

pub use evaluate::evaluate;
pub use gather::{Paths, gather};
pub use jaco_defaults::CONFIG_FILE as DEFAULT_PATH;
pub use mesh::mesh_checks;
pub use report::Report;
