//! Runs this node's replicas as containers and reports their states to the cluster.
//!
//! In this crate, *the runtime* is this part of `jacod`, not an OCI runtime such as `runc`, and *the engine* is Docker.
//! A *view* is a snapshot of this node's copy of the cluster state. An *observation* is the status that the node
//! reports for a replica. It is *committed* once Raft has added it to the cluster state.
//!
//! [`plan`](crate::plan()) decides what to do and [`container::config`] builds create requests; both are pure. The
//! [`Engine`] executes the requests, and [`Runtime::run`] is the control loop that connects them. The loop wakes when
//! the cluster state changes, when Docker sends an event, when a step finishes, and at deadlines. It also lists all
//! containers every 30 s, in case it missed an event.
//!
//! Invariants:
//! - Only objects labeled with this cluster's ID are modified, and only an operator's command removes a named volume.
//! - The runtime persists no container list. After a crash it lists the containers, adopts those that match and repairs
//!   the rest.
//! - Each replica runs one step at a time, with a timeout. A step that hangs delays no other replica.
//! - Observations are written only when they change, in at most five transactions per second, so an idle node writes
//!   nothing.
//! - A container receives its stop signal only after its removal from routing is committed. The exceptions are a commit
//!   that takes longer than 5 s, and an exclusive container whose lease has expired.
//! - An exclusive replica must never run twice. Its container is stopped when the node's lease from the leader expires,
//!   or when another node takes its slot, the cluster-wide lock on the replica ([`ExclusivePermits`]).
//!
//! [`Runtime::run`] owns all tasks, and they stop with it. Dropping it never stops a container.

mod act;
mod anonymous_volumes;
pub mod container;
pub mod engine;
mod error;
mod files;
mod hooks;
mod images;
pub mod interactive;
mod labels;
mod last_output;
mod lease;
mod logs;
mod network;
mod now;
pub mod plan;
mod port_probe;
mod probe;
mod progress;
mod pull;
mod restored_node;
mod runtime;
mod specs;
mod stored_logs;
#[cfg(test)]
mod testing;
mod traffic;
mod usage;
mod wipe;

pub use container::sandbox::SandboxContainer;
pub use engine::{
    Counters, DockerEngine, Engine, EngineError, ExecCommand, ExecInput, LogOptions, OutputStream, PullProgress,
    TerminalSize,
};
pub use files::helper::Chunks;
pub use files::tool::Tool;
pub use files::{FileOptions, Layout};
pub use images::ImageOptions;
pub use lease::{Exclusive, ExclusivePermits, Guard, GuardOrders, Lease, LeaseHandle};
pub use logs::read_log;
pub use network::{Addressing, NetworkError, NetworkProblem, NetworkStatus, Networks, RESOLV_CONF_SUFFIX};
pub use now::Now;
pub use plan::{Facts, NodeRecords, Plan, ReplicaMemory, Step, WantedReplica, World, observe, plan};
pub use port_probe::PortProbe;
pub use progress::{ProgressTable, ReplicaProgress, Stats, StatsSnapshot};
pub use runtime::{
    ComposeUse, ComposeVolume, ConversionProgress, CopyStatus, ExecHandle, Execution, HangUp, Intervention,
    ListedVolume, OpenVolume, Options, Runtime, RuntimeError, Settled, StagedVolume,
};
pub use specs::{NoDecryption, SpecDecryptor};
pub use stored_logs::{NoStoredLogs, StoredLogs};
pub use traffic::{NoTraffic, Traffic};
pub use usage::{HostCountersFn, NodeUsage, Usage, UsagePeriod};
pub use wipe::{stop_all, wipe};
