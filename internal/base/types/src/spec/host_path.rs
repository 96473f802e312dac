//! Distinguishes host paths that may hold data from system paths.

use std::path::Path;

use super::{Mount, ServiceSpec};

/// Everything under these paths belongs to the running system.
const SYSTEM_PATHS: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

/// Whether a path may hold a service's data: it is not a socket, the root directory, or a system path.
pub fn is_data_path(path: &str) -> bool {
    let is_system = SYSTEM_PATHS.iter().any(|system| Path::new(path).starts_with(system));
    !is_system && !is_socket_path(path) && !crate::is_time_zone_path(path) && Path::new(path).parent().is_some()
}

/// Whether a path is named like a socket.
pub fn is_socket_path(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|extension| extension == "sock" || extension == "socket")
}

/// Whether two paths are equal, or one is inside the other.
pub fn paths_overlap(one: &str, other: &str) -> bool {
    Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
}

impl ServiceSpec {
    /// Returns the bind-mounted host paths that may hold data, each with whether it is writable.
    pub fn data_paths(&self) -> impl Iterator<Item = (&str, bool)> {
        self.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Bind { source, read_only, .. } => is_data_path(source).then_some((source.as_str(), !read_only)),
            Mount::Volume { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
        })
    }
}
