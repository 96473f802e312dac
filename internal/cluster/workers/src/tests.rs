//! Runs workers against three managers in one process, on simulated time.

mod rig;
mod secrets;
mod self_check;
mod store;
mod topics;
