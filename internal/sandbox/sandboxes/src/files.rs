//! Writes the files that a sandbox container mounts: the agent, the user and group files, and the resolver
//! configuration.
//!
//! Each file's name identifies its content, so a file never changes while a container has it mounted.

use std::fs::{self, Permissions};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use jaco_fs::{AtomicFile, Durability};
use sha2::{Digest, Sha256};

use crate::AGENT_BINARY;

/// The path of the agent in the container.
pub const AGENT_PATH: &str = "/.jaco-agent";

static AGENT_NAME: LazyLock<String> =
    LazyLock::new(|| format!("agent-{}", jaco_types::store_key(&hex::encode(Sha256::digest(AGENT_BINARY)))));

/// Writes the files that are missing from the directory, and returns every file with its path in the container.
/// Blocking.
pub fn provide_files(directory: &Path, user: u32, resolver: Ipv4Addr) -> io::Result<Vec<(PathBuf, &'static str)>> {
    let users = format!("root:x:0:0::/root:/bin/sh\nuser:x:{user}:{user}::/home/user:/bin/bash\n");
    let groups = format!("root:x:0:\nuser:x:{user}:\n");
    let resolver_text = format!("nameserver {resolver}\n");
    let files = [
        (AGENT_NAME.clone(), AGENT_BINARY, 0o755, AGENT_PATH),
        (format!("passwd-{user}"), users.as_bytes(), 0o644, "/etc/passwd"),
        (format!("group-{user}"), groups.as_bytes(), 0o644, "/etc/group"),
        (format!("resolv-{resolver}"), resolver_text.as_bytes(), 0o644, "/etc/resolv.conf"),
    ];
    fs::create_dir_all(directory)?;
    let mut provided = Vec::new();
    for (name, content, mode, target) in files {
        let path = directory.join(name);
        // The file may be empty after a power failure.
        if !fs::metadata(&path).is_ok_and(|found| found.len() == content.len() as u64) {
            let file = AtomicFile::unique_in(directory, ".tmp")?;
            file.as_file().set_permissions(Permissions::from_mode(mode))?;
            file.commit_with(content, &path, Durability::Unsynced)?;
        }
        provided.push((path, target));
    }
    Ok(provided)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    const RESOLVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

    #[test]
    fn a_sandbox_gets_the_agent_its_user_and_its_resolver() {
        let dir = tempfile::tempdir().unwrap();
        let files = provide_files(&dir.path().join("new"), 7, RESOLVER).unwrap();
        let modes = files.iter().map(|(path, target)| (*target, fs::metadata(path).unwrap().mode() & 0o777));
        assert_eq!(
            Vec::from_iter(modes),
            [("/.jaco-agent", 0o755), ("/etc/passwd", 0o644), ("/etc/group", 0o644), ("/etc/resolv.conf", 0o644)]
        );
        let is_agent = fs::read(&files[0].0).unwrap() == AGENT_BINARY;
        assert!(is_agent);
        let text = |index: usize| fs::read_to_string(&files[index].0).unwrap();
        assert_eq!(text(1), "root:x:0:0::/root:/bin/sh\nuser:x:7:7::/home/user:/bin/bash\n");
        assert_eq!(text(2), "root:x:0:\nuser:x:7:\n");
        assert_eq!(text(3), "nameserver 10.0.0.1\n");
    }

    #[test]
    fn an_intact_file_is_never_replaced_and_an_empty_one_is() {
        let dir = tempfile::tempdir().unwrap();
        let first = provide_files(dir.path(), 7, RESOLVER).unwrap();
        let agent = fs::metadata(&first[0].0).unwrap().ino();
        fs::write(&first[3].0, "").unwrap();

        let second = provide_files(dir.path(), 8, RESOLVER).unwrap();

        let is_shared = first.iter().zip(&second).map(|(one, other)| one == other);
        assert_eq!(Vec::from_iter(is_shared), [true, false, false, true]);
        assert_eq!(fs::metadata(&second[0].0).unwrap().ino(), agent);
        assert_eq!(fs::read_to_string(&second[3].0).unwrap(), "nameserver 10.0.0.1\n");
    }
}
