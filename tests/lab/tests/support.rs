//! Provides helpers that several suites share.

pub(crate) mod cluster;
pub(crate) mod hosts;
pub(crate) mod node;
pub(crate) mod releases;
pub(crate) mod workload;
pub(crate) mod writers;
