//! Lists what each cluster feature level adds. A feature level is a version of the stored formats. During an upgrade,
//! the cluster stays at the level that all its nodes support.
//!
//! - Level 3 adds the WireGuard mesh: see [`jaco_types::ClusterMeta::has_mesh`].
//! - Level 4 adds HTTPS: see [`jaco_types::ClusterMeta::has_https`].
//! - Level 5 adds project files and secrets: see [`jaco_types::ClusterMeta::PROJECTS_LEVEL`].
//! - Level 6 adds rollouts, jobs and the upgrade lock: see [`jaco_types::ClusterMeta::ROLLOUTS_LEVEL`].
//! - Level 7 adds the API calls and records for volumes, and rollbacks that skip one-shot services: see
//!   [`jaco_types::ClusterMeta::ONE_SHOTS_LEVEL`]. It also pins image digests: see
//!   [`jaco_types::ClusterMeta::PINS_LEVEL`].
//! - Level 8 adds floating IPs, managed DNS records and rolling reboots: see
//!   [`jaco_types::ClusterMeta::FAILOVER_LEVEL`].

/// First feature level with `public_names` (extra names in the node certificate) in node records. An older node would
/// drop them when it writes such a record.
pub(crate) const PUBLIC_NAMES_LEVEL: u32 = 2;
/// First feature level at which a node record lists the host paths that any deployment may bind mount.
pub(crate) const ALLOWED_BINDS_LEVEL: u32 = 2;
/// First feature level at which every node can trust two CAs.
pub(crate) const CA_ROTATION_LEVEL: u32 = 2;
/// First feature level with encrypted revisions. An older node would start containers without their environment
/// variables.
pub(crate) const ENCRYPTED_REVISIONS_LEVEL: u32 = 2;
/// First feature level with revisions created by `scale`, `restart`, `stop` and `start`. An older node cannot read
/// them.
pub(crate) const SERVICE_CHANGES_LEVEL: u32 = 2;
