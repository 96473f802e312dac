//! Isolates Linux-specific code, so that the client can be built for other systems.

use std::path::Path;

use jaco_types::{ErrorCode, UserError};

/// On other systems, rejects a command that operates on a node's files, units or daemon.
pub fn require(command: &str) -> Result<(), UserError> {
    if cfg!(target_os = "linux") {
        return Ok(());
    }
    Err(UserError::new(ErrorCode::Usage, format!("`jaco {command}` must be run on a node, and nodes require Linux")))
}

#[cfg(target_os = "linux")]
pub fn is_on_nfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|system| system.f_type == rustix::fs::NFS_SUPER_MAGIC)
}

#[cfg(not(target_os = "linux"))]
pub fn is_on_nfs(_path: &Path) -> bool {
    false
}
