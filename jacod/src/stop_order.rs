//! Defines the names of the daemon's tasks, and the order in which they stop.

use jaco_certificates::ISSUER;
use jaco_controlplane::{CERTIFICATE_LOOP, DATA_KEY_LOOP, LEADER_LOOPS, REBOOTS_LOOP, UPGRADES_LOOP};
use jaco_network::NETWORK_LOOPS;

/// The task that reconciles desired replicas with deployments.
pub(crate) const SCHEDULER: &str = "scheduler";
pub(crate) const RUNTIME: &str = "runtime";
pub(crate) const DATA_PLANE: &str = "data-plane";
pub(crate) const ROUTES: &str = "ingress-routes";
pub(crate) const PORTS: &str = "ingress-ports";
pub(crate) const API: &str = "api";
pub(crate) const METRICS: &str = "metrics";
pub(crate) const REVOCATIONS: &str = "revocation-times";
pub(crate) const NODE_PORT: &str = "members";
pub(crate) const API_TLS: &str = "api-tls";
pub(crate) const DASHBOARD_SITE: &str = "dashboard-site";
/// The task that advances a rotation of the cluster CA.
pub(crate) const AUTHORITY: &str = "certificate-authority";
pub(crate) const ALERTS: &str = "alerts";
pub(crate) const BACKUPS: &str = "backups";
pub(crate) const DEMAND: &str = "demand";
pub(crate) const DISPATCHER: &str = "dispatcher";
pub(crate) const FAILED_REQUESTS: &str = "failed-requests";
pub(crate) const FAILOVER: &str = "failover";
pub(crate) const FREED_MEMORY: &str = "freed-memory";
pub(crate) const GIT: &str = "git";
pub(crate) const IMAGE_UPDATES: &str = "image-updates";
pub(crate) const SANDBOXES: &str = "sandboxes";
pub(crate) const SANDBOX_GATEWAY: &str = "sandbox-gateway";
pub(crate) const SELF_CHECK: &str = "self-check";
pub(crate) const SESSION: &str = "session";
pub(crate) const STORE: &str = "store";
pub(crate) const UNUSED_CONNECTIONS: &str = "unused-connections";

/// The order in which tasks stop.
pub(crate) const STOP_ORDER: &[&[&str]] = &[
    // The leader's node loops must not evaluate other nodes while this node stops receiving their heartbeats.
    LEADER_LOOPS,
    // These use the API. A run that lost it would count as failed, whereas the next leader repeats an interrupted one.
    &[GIT, IMAGE_UPDATES],
    // Tasks that accept requests stop before those that execute them.
    &[API, API_TLS, DASHBOARD_SITE, SANDBOX_GATEWAY],
    &[
        ALERTS,
        BACKUPS,
        SANDBOXES,
        DEMAND,
        UPGRADES_LOOP,
        REBOOTS_LOOP,
        FREED_MEMORY,
        FAILED_REQUESTS,
        crate::usage_history::USAGE_HISTORY,
    ],
    &crate::files::FILE_LOOPS,
    &crate::previews::PREVIEW_LOOPS,
    &[
        ISSUER,
        SCHEDULER,
        RUNTIME,
        NETWORK_LOOPS,
        ROUTES,
        DATA_PLANE,
        PORTS,
        METRICS,
        REVOCATIONS,
        CERTIFICATE_LOOP,
        DATA_KEY_LOOP,
        AUTHORITY,
    ],
    // These stop after `jaco_runtime`, which needs them: its image pulls would otherwise fail and be reported, and its
    // container removals wait for the last log lines.
    &crate::images::IMAGE_TASKS,
    &crate::stored_logs::LOG_TASKS,
    // The leader leaves a floating IP on this node as long as it sends heartbeats, so it must be renewed until then.
    &[FAILOVER, crate::replication::REPLICATION],
    // All other tasks need the connections between nodes and the store.
    &[UNUSED_CONNECTIONS, SELF_CHECK, SESSION, DISPATCHER, NODE_PORT, STORE],
];
