//! Decides what the cluster should run, and where: pure functions from a view to transactions.
//!
//! - [`plan`], and [`Planner`] for a sequence of views: the leader's changes that bring the desired replicas in line
//!   with deployments, nodes and observations. They cover placement, scaling, rolling changes, dependencies, the status
//!   of deployments, and old revisions.
//! - [`intent`]: a user's request as a transaction, or the reason why it is refused.
//! - [`NodeOperations`], [`judge`] and [`membership_step`]: drains and removals of nodes, their liveness, and raft's
//!   membership.
//!
//! Nothing here reads a clock, draws a random number or waits: the same input gives the same transactions. Each
//! transaction checks the records that its decision relied on, so a transaction from an old view is refused and
//! computed again.
//!
//! Invariants of the plan:
//! - the plan for a converged view is empty;
//! - replica ids are unique, and the replicas of a service that is not global have the indexes `0..n`;
//! - a replica moves only when its node is drained, removed or lost, when the manifest or its data demands another
//!   node, or to level out its service;
//! - services of a deployment that mount the same volume, and for now those that share a network, are placed on one
//!   node;
//! - a new replica goes to the node that has the data of its predecessor, until 30 days after its deployment was
//!   deleted;
//! - a changed spec replaces at most one running replica of a service at a time;
//! - an unchanged spec never leads to a new generation on the same node;
//! - a start-first replica that moves serves on its old node until it runs on the new one. Meanwhile its old copy is a
//!   desired replica of its own, with the id `<id>.old`. A stop-first replica is gone from a live node before it is
//!   desired on another;
//! - an exclusive replica is placed on a node only together with its slot ([`exclusive`]).

mod admission;
mod affinity;
mod cluster;
mod counters;
mod data;
mod dependencies;
mod deployment;
pub mod exclusive;
mod facts;
pub mod intent;
mod liveness;
mod node_operations;
mod placement;
mod plan;
mod replace_order;
mod service;
mod service_plan;
mod status;
#[cfg(test)]
mod tests;
mod tombstone;
mod unused_slots;
mod voters;

pub use facts::{Capacity, Facts, LeaseTerms, Leases};
pub use liveness::{RECONNECT, Sessions, UNREACHABLE_AFTER, judge};
pub use node_operations::{MOVE_LIMIT, NodeOperations, NodeOperationsPlan, check_drain, has_vacated, remove_unheard};
pub use plan::{Plan, Planner, plan};
pub use tombstone::replace_by_tombstone;
pub use voters::{MembershipStep, NodeRaftState, Suffrage, membership_step, voters_for};
