//! Gives the builder its folders, and the means to measure the machine's memory.

use jaco_builds::{Builder, Memory, Options};
use jaco_controlplane::HostSampler;

use crate::config::Config;

pub(crate) fn builder(config: &Config) -> Builder {
    let layout = crate::files::layout(config);
    let (directory, private) = (layout.files.with_file_name("builds"), layout.secrets.with_extension("builds"));
    let socket = std::path::absolute(&config.docker_socket).unwrap_or_else(|_| config.docker_socket.clone());
    Builder::new(Options { memory, ..Options::new(config.hostname.clone(), directory, private, socket) })
}

fn memory() -> Option<Memory> {
    let (total_bytes, used) = HostSampler::memory()?;
    Some(Memory { total_bytes, available_bytes: (total_bytes as f64 * (1.0 - used)) as u64 })
}
