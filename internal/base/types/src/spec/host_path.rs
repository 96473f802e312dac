//! Classifies the host paths that a service uses: data, devices and the Docker socket.

use std::path::Path;

use super::{DeviceRequest, Mount, ServiceSpec};

/// Everything under these paths belongs to the running system.
const SYSTEM_PATHS: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];
const NVIDIA_GPUS: [&str; 8] = [
    "/dev/nvidia0",
    "/dev/nvidia1",
    "/dev/nvidia2",
    "/dev/nvidia3",
    "/dev/nvidia4",
    "/dev/nvidia5",
    "/dev/nvidia6",
    "/dev/nvidia7",
];
const AMD_GPUS: &str = "/dev/kfd";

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

impl Mount {
    pub(super) fn is_engine_socket(&self) -> bool {
        matches!(self, Mount::Bind { source, .. } if source.ends_with("/docker.sock"))
    }
}

impl ServiceSpec {
    /// Whether the service bind mounts the Docker socket.
    pub fn mounts_engine_socket(&self) -> bool {
        self.container.mounts.iter().any(Mount::is_engine_socket)
    }

    /// Returns the device files that show whether a node has the service's `devices` and GPUs.
    pub fn device_paths(&self) -> impl Iterator<Item = &str> {
        let gpus = self.container.device_requests.iter().filter_map(gpu_path);
        self.container.devices.iter().map(|device| device.host.as_str()).chain(gpus)
    }

    /// Returns the bind-mounted host paths that may hold data, each with whether it is writable.
    pub fn data_paths(&self) -> impl Iterator<Item = (&str, bool)> {
        self.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Bind { source, read_only, .. } => is_data_path(source).then_some((source.as_str(), !read_only)),
            Mount::Volume { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
        })
    }
}

/// NVIDIA's GPUs are numbered from 0, so the highest number implies the others. A UUID counts as any GPU.
fn gpu_path(request: &DeviceRequest) -> Option<&str> {
    let is_gpu = request.capabilities.iter().flatten().any(|capability| capability == "gpu");
    match request.driver.as_str() {
        "amd" => Some(AMD_GPUS),
        driver if driver == "nvidia" || (driver.is_empty() && is_gpu) => {
            let by_id = request.device_ids.iter().filter_map(|id| id.parse::<usize>().ok());
            let highest = by_id.chain(usize::try_from(request.count - 1)).max().unwrap_or(0);
            NVIDIA_GPUS.get(highest).or(NVIDIA_GPUS.last()).copied()
        }
        _ => None,
    }
}
