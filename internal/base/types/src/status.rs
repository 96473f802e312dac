//! Defines the user-visible states of replicas, deployments, nodes and rollouts.

use serde::{Deserialize, Serialize};

macro_rules! states {
    ($(#[$doc:meta])* $type:ident { $($(#[$vdoc:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $type { $($(#[$vdoc])* #[serde(rename = $text)] $variant,)* }

        impl $type {
            /// Every state.
            pub const ALL: &'static [$type] = &[$($type::$variant,)*];

            /// Returns the state in lower `snake_case`.
            pub fn as_str(self) -> &'static str {
                match self { $($type::$variant => $text,)* }
            }

            /// Parses a state.
            pub fn parse(text: &str) -> Option<Self> {
                match text { $($text => Some($type::$variant),)* _ => None }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

states! {
    /// The state of a node upgrade.
    UpgradeState {
        /// An operator requested the upgrade, and the node has not started it.
        Requested = "requested",
        /// The node is installing the release or running the post-upgrade health check.
        Running = "running",
        /// The node runs the new release.
        Succeeded = "succeeded",
        /// The release was rejected, or the node rolled back.
        Failed = "failed",
    }
}

states! {
    /// What a node is trusted with.
    NodeRole {
        /// A Raft member, which holds the whole cluster state and its keys.
        Manager = "manager",
        /// Receives only the records that its own replicas need.
        Worker = "worker",
    }
}

#[expect(clippy::derivable_impls, reason = "the macro derives the same traits for every state")]
impl Default for NodeRole {
    fn default() -> Self {
        NodeRole::Manager
    }
}

states! {
    /// The progress of a rolling reboot on its current node.
    RebootStep {
        /// The node has yet to confirm that it can reboot.
        Checking = "checking",
        /// Traffic and replicas are moving to other nodes.
        Draining = "draining",
        /// The node is shutting down or booting.
        Rebooting = "rebooting",
        /// The node has booted, and its services are starting.
        Recovering = "recovering",
        /// All nodes have rebooted.
        Succeeded = "succeeded",
        /// A step failed, so the remaining nodes were skipped.
        Failed = "failed",
        /// An operator ended the reboot, or dismissed its failure.
        Canceled = "canceled",
    }
}

states! {
    /// The state of a replica.
    ReplicaState {
        /// Scheduled but not running yet: it is waiting, retrying a pull, or its health check is starting.
        Pending = "pending",
        /// The first image pull is in progress.
        Pulling = "pulling",
        /// Healthy.
        Running = "running",
        /// Docker reports the container as unhealthy.
        Degraded = "degraded",
        /// Being replaced.
        Updating = "updating",
        /// Failed; the error code gives the reason.
        Failed = "failed",
        /// The replica is no longer desired.
        Stopped = "stopped",
        /// The process exited with code 0, and the restart policy does not restart it.
        Completed = "completed",
    }
}

states! {
    /// The state of a deployment.
    DeploymentStatus {
        /// Not every desired replica of the active revision is running.
        Pending = "pending",
        /// Every desired replica of the active revision is running.
        Active = "active",
    }
}

states! {
    /// The state of a node.
    NodeState {
        /// The node has joined or returned, and has not reported itself ready yet.
        Joining = "joining",
        /// The node accepts replicas.
        Ready = "ready",
        /// The firewall rules are not in effect, so the node starts no new containers.
        IsolationUnavailable = "isolation_unavailable",
        /// A drain timed out.
        DrainTimeout = "drain_timeout",
        /// The node accepts no new replicas, and its replicas are being rescheduled.
        Draining = "draining",
        /// Heartbeats are missing; the node's replicas have not been rescheduled yet.
        Unreachable = "unreachable",
        /// Heartbeats have been missing for `node_down_after`.
        Down = "down",
    }
}

states! {
    /// The state of a rollout.
    RolloutState {
        /// Replicas are being replaced.
        InProgress = "in_progress",
        /// Waiting for `jaco rollout resume` or `abort`, or for a new apply.
        Paused = "paused",
        /// Every replica has the new spec.
        Completed = "completed",
        /// The deployment rolled back to its last stable revision.
        Aborted = "aborted",
    }
}

states! {
    /// The state of a job run.
    RunState {
        /// Not assigned to a node yet.
        Pending = "pending",
        /// The container is starting or running.
        Running = "running",
        /// The process exited with code 0.
        Succeeded = "succeeded",
        /// The run ended in any other way.
        Failed = "failed",
    }
}

states! {
    /// What triggered a job run.
    RunTrigger {
        /// A deployment update.
        PreDeploy = "pre_deploy",
        /// The job's schedule.
        Schedule = "schedule",
        /// `jaco job run`.
        Manual = "manual",
    }
}
