//! Names the daemon's tasks, and defines the order in which they stop.

use jaco_controlplane::{CERTIFICATE, DATA_KEY};

/// Task that keeps desired replicas in line with deployments.
pub(crate) const SCHEDULER: &str = "scheduler";
pub(crate) const RUNTIME: &str = "runtime";
pub(crate) const ROUTES: &str = "ingress-routes";
pub(crate) const PORTS: &str = "ingress-ports";
pub(crate) const API: &str = "api";
pub(crate) const METRICS: &str = "metrics";
pub(crate) const REVOCATIONS: &str = "revocation-times";
pub(crate) const MEMBERS: &str = "members";
pub(crate) const API_TLS: &str = "api-tls";
/// Task that carries on a replacement of the cluster's certificate authority.
pub(crate) const AUTHORITY: &str = "certificate-authority";
pub(crate) const SESSION: &str = "session";
pub(crate) const STORE: &str = "store";

/// The order in which tasks stop: first those that take requests, then those that carry them out.
pub(crate) const STOP_ORDER: &[&str] = &[
    API,
    API_TLS,
    SCHEDULER,
    RUNTIME,
    ROUTES,
    PORTS,
    METRICS,
    REVOCATIONS,
    CERTIFICATE,
    DATA_KEY,
    AUTHORITY,
    SESSION,
    MEMBERS,
    STORE,
];
