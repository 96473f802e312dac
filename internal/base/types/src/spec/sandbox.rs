//! Defines the templates for sandboxes: short-lived, isolated containers for untrusted code.
//!
//! A template is a service without replicas, so its image is built, pinned, replicated and retained like that of any
//! service.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The settings for a template's sandboxes, in addition to the service's image, command and environment variables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxTemplate {
    /// The CPU limit, in billionths of a core.
    pub nano_cpus: u64,
    /// The memory limit. Files in the home directory and `/tmp` count toward it.
    pub memory_bytes: u64,
    /// The limit for processes and threads.
    pub processes: u32,
    /// The size of `/home/user`.
    pub home_bytes: u64,
    /// The size of `/tmp`.
    pub tmp_bytes: u64,
    /// The destinations that a sandbox may connect to.
    pub egress: Egress,
    /// The OCI runtime, as named in Docker; `None` for Docker's default.
    pub runtime: Option<String>,
    /// The number of prestarted containers that each node keeps ready.
    pub pool: u32,
    /// The maximum number of running sandboxes per owner.
    pub max_per_owner: u32,
    /// The TTL of a sandbox that does not request one.
    pub ttl_ms: u64,
    /// The maximum lifetime, counted from creation.
    pub max_ttl_ms: u64,
}

impl SandboxTemplate {
    /// Maximum number of templates in a deployment.
    pub const MAX_TEMPLATES: usize = 16;

    /// Returns the defaults for this memory limit. Even if the home directory and `/tmp` are full, a third of the
    /// memory remains for processes.
    pub fn with_memory(memory_bytes: u64) -> SandboxTemplate {
        SandboxTemplate {
            nano_cpus: 500_000_000,
            memory_bytes,
            processes: 256,
            home_bytes: memory_bytes / 2,
            tmp_bytes: memory_bytes / 8,
            egress: Egress { internet: true, ranges: Vec::new() },
            runtime: None,
            pool: 1,
            max_per_owner: 3,
            ttl_ms: 3_600_000,
            max_ttl_ms: 24 * 3_600_000,
        }
    }
}

impl Default for SandboxTemplate {
    fn default() -> Self {
        SandboxTemplate::with_memory(512 << 20)
    }
}

/// The destinations that a sandbox may connect to. By default, there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Egress {
    /// Whether all public addresses and the DNS resolver are allowed.
    pub internet: bool,
    /// The allowed ranges, sorted. Private addresses are reachable only through a range that is entirely private.
    pub ranges: Vec<Ipv4Net>,
}

impl Egress {
    /// Maximum number of ranges.
    pub const MAX_RANGES: usize = 32;

    /// Returns a short key that names the bridge for sandboxes with this egress policy.
    pub fn key(&self) -> [u8; 4] {
        Sha256::digest(self.to_string()).first_chunk().copied().unwrap_or_default()
    }
}

impl std::fmt::Display for Egress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let internet = self.internet.then(|| "internet".to_owned());
        let parts = Vec::from_iter(internet.into_iter().chain(self.ranges.iter().map(Ipv4Net::to_string)));
        f.write_str(&if parts.is_empty() { "none".to_owned() } else { parts.join(", ") })
    }
}
