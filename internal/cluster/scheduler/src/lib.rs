//! Decides what the cluster should run and where, using pure functions from a view of the cluster state to
//! transactions.
//!
//! - [`plan`], or [`Planner`] for a sequence of views: the changes with which the leader reconciles the desired
//!   replicas with deployments, nodes and observed state. They cover placement, scaling, rolling updates, dependencies,
//!   deployment status and the pruning of old revisions.
//! - [`Autoscaler`] and [`Rebalancer`]: decisions based on usage metrics.
//! - [`explain()`], [`plan_dry_run`] and [`unmovable_replicas`]: explanations of placement decisions.
//! - [`intent`]: turns a user request into a transaction, or rejects it with an error.
//! - [`NodeOperations`], [`evaluate_liveness`] and [`membership_step`]: node drains and removals, node liveness, and Raft
//!   membership.
//! - [`reboot`]: the steps of a rolling reboot.
//! - [`replication`]: the nodes of replicated volumes.
//!
//! The header of `rollout.rs` describes rollouts end to end, including the roles of each node's container manager
//! (`jaco-runtime`) and the API.
//!
//! Nothing here reads a clock, generates a random number or blocks, so the same input yields the same transactions.
//! Each transaction checks the records that its decision relied on. A transaction computed from a stale view is
//! therefore rejected and recomputed.
//!
//! Invariants of the plan:
//! - the plan for a converged view is empty;
//! - replica ids are unique, and the replicas of a non-global service have the indexes `0..n`. Higher indexes remain
//!   until the deployment update that removes them has completed;
//! - a replica is rescheduled only when its node is drained, removed or lost, when the manifest or its data requires
//!   another node, to even out its service's replicas across nodes (spread rebalancing), or to relieve a busy node
//!   (load rebalancing);
//! - services of a deployment that mount the same volume or share a fixed subnet are placed on one node. Without the
//!   WireGuard mesh, so are services that share a network;
//! - a new replica is placed on the node that stores its predecessor's data, until 30 days after its deployment was
//!   deleted;
//! - no placement exceeds a node's resources or violates the service's constraints. Containers that overlap during a
//!   start-first replacement count once, as do a standby replica (a temporary extra container for a replica on an
//!   unresponsive node) and its successor;
//! - a spec change replaces at most `parallelism` serving replicas of a service at a time, and the next batch starts
//!   only after they pass health verification;
//! - an abort activates the last stable revision (the last one whose rollouts all completed) in one transaction, and
//!   never starts a stopped service or regains host access automatically. Only an operator can reactivate the aborted
//!   revision;
//! - no container of a changed service starts before the `pre_deploy` jobs have succeeded, unless those jobs depend on
//!   it;
//! - a replica on an unresponsive node runs twice only if its service does nothing but serve requests;
//! - an unchanged spec never causes a new container (a new replica generation) on the same node;
//! - a rescheduled start-first replica keeps serving on its old node until it runs on the new one. Meanwhile, its old
//!   copy is a separate desired replica with the id `<id>.old`. A stop-first replica is removed from a live node before
//!   it is assigned to another;
//! - an exclusive replica, which must never run twice, is assigned to a node only together with its lock record, the
//!   slot ([`exclusive`]).

mod admission;
mod affinity;
mod autoscaler;
mod cluster;
mod constraints;
mod counters;
mod data;
mod databases;
mod dependencies;
mod deployment;
mod deployment_update;
mod draft;
mod error;
mod error_rate;
mod eviction;
pub mod exclusive;
mod explain;
mod facts;
mod failure;
pub mod intent;
mod jobs;
mod liveness;
mod node_operations;
mod one_shots;
mod pass;
mod placement;
mod plan;
pub mod previews;
mod rebalancer;
pub mod reboot;
mod rejection;
pub mod replication;
mod resources;
mod rollout;
mod service;
mod service_plan;
mod shared_data;
mod socket_peers;
mod split_data;
mod status;
#[cfg(test)]
mod tests;
mod tombstone;
mod traffic;
mod unused_slots;
mod usage;
mod voters;

pub use autoscaler::Autoscaler;
pub use data::{is_pinned_by_data, lost_data, node_name, renamed_copy_on, unassigned_copy_warning};
pub use error_rate::record_error_rate_increases;
pub use eviction::Evictions;
pub use explain::{DryRunPlan, Explanation, explain, plan_dry_run, unmovable_replicas};
pub use facts::{Capacity, Facts, LeaseTerms, Leases};
pub use liveness::{RECONNECT_PERIOD, Sessions, UNREACHABLE_TIMEOUT, evaluate_liveness};
pub use node_operations::{
    DRAIN_TIMEOUT, NodeOperations, NodeOperationsPlan, check_drain, has_vacated, remove_never_reported,
};
pub use plan::{Plan, Planner, plan};
pub use rebalancer::Rebalancer;
pub use rejection::NodeRejection;
pub use shared_data::shared_data_warnings;
pub use socket_peers::proxy_that_misses;
pub use split_data::{can_open_unused_copy, check_split_database, is_scaled_down, scaling_warnings};
pub use tombstone::replace_with_tombstone;
pub use traffic::{accepts_traffic, assign_floating_ips, dns_addresses, move_floating_ip, next_holder};
pub use usage::{ReplicaUsage, Requests, ResponseStats, RouteResponseStats, Usage, Utilization};
pub use voters::{MembershipStep, NodeRaftState, Suffrage, membership_step, voters_for};
