//! Writes the files that the container of a sandbox mounts: the agent, its user, and its resolver.
//!
//! The name of each says what it has, so none is ever changed while a container has it.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use jaco_identity::Fingerprint;
use jaco_sandboxes::AGENT_PROGRAM;

/// The path of the agent in the container.
pub(super) const AGENT: &str = "/.jaco-agent";

static AGENT_NAME: LazyLock<String> =
    LazyLock::new(|| format!("agent-{}", jaco_types::store_key(&Fingerprint::of_der(AGENT_PROGRAM).to_string())));

/// Each file with its path in the container. Blocks.
pub(super) fn provide(directory: &Path, user: u32, resolver: Ipv4Addr) -> io::Result<Vec<(PathBuf, &'static str)>> {
    let users = format!("root:x:0:0::/root:/bin/sh\nuser:x:{user}:{user}::/home/user:/bin/bash\n");
    let groups = format!("root:x:0:\nuser:x:{user}:\n");
    let resolver_text = format!("nameserver {resolver}\n");
    let files = [
        (AGENT_NAME.clone(), AGENT_PROGRAM, 0o755, AGENT),
        (format!("passwd-{user}"), users.as_bytes(), 0o644, "/etc/passwd"),
        (format!("group-{user}"), groups.as_bytes(), 0o644, "/etc/group"),
        (format!("resolv-{resolver}"), resolver_text.as_bytes(), 0o644, "/etc/resolv.conf"),
    ];
    fs::create_dir_all(directory)?;
    let mut provided = Vec::new();
    for (name, content, mode, target) in files {
        let path = directory.join(name);
        // After a power cut it may be empty.
        if !fs::metadata(&path).is_ok_and(|found| found.len() == content.len() as u64) {
            let mut file = tempfile::NamedTempFile::new_in(directory)?;
            file.write_all(content)?;
            file.as_file().set_permissions(Permissions::from_mode(mode))?;
            file.into_temp_path().persist(&path)?;
        }
        provided.push((path, target));
    }
    Ok(provided)
}
