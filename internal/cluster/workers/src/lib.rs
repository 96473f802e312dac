//! Gives each worker the part of the cluster state that it needs, which is its *assignment* (docs/adr/0048).
//!
//! ```text
//! leader                                                                      worker
//! view ─▶ scope ─▶ selection ─▶ assignment ─▶ projection ─▶ Dispatcher ═══▶ WorkerStore ─▶ runtime, network, ingress
//!         what it   the records  finds the     redacts and   sends them      keeps them
//!         works on  for that     changes       re-encrypts                   on disk
//! ```
//!
//! [`WorkerStore`] implements [`jaco_state::Store`], so a worker runs the same components as a manager. Its writes go to
//! the leader, where [`jaco_controlplane::ClusterWrites`] authorizes them.
//!
//! Invariants:
//! - An assignment is a pure function of one view, and a worker applies it atomically. The records in a worker's view
//!   are therefore consistent with each other.
//! - An assignment has every record that is assigned to its node, and every other record of the same volumes. The
//!   absence of any other record means nothing.
//! - Only records that the leader or an operator writes give a worker a secret.
//! - An assignment changes only if one of its topics does.

mod assignment;
mod dispatcher;
mod projection;
mod scope;
mod selection;
mod self_check;
mod store;
mod subscriptions;
#[cfg(test)]
mod tests;
mod topics;

pub use dispatcher::Dispatcher;
pub use scope::{assigned_blobs, assigned_services};
pub use self_check::WorkerSelfCheck;
pub use store::{Leader, LeaderClient, WorkerStore};
