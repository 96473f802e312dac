//! Checks that a machine has everything that a node needs.
//!
//! `gather` collects facts about the machine; `evaluate` is pure and turns them into checks.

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
