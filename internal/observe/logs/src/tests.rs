//! Tests the logs of a small in-process cluster, with real files and in-memory container engines.

mod cluster;
mod collecting;
mod export;
mod limits;
mod order;
mod rig;
