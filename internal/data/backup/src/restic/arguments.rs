//! Translates a command into restic's arguments, environment variables, files and mounts. Does no I/O.

use std::path::PathBuf;

use jaco_types::secret::SecretText;

use super::{Access, CLUSTER_PATH, Command, STORE_FILE, SnapshotMetadata};
use crate::address::{Address, SftpAddress};
use crate::helper::{HelperRequest, TunnelEnd};
use crate::launch::HelperResources;

/// Caches the repository index, which each run would otherwise download in full.
const CACHE_VOLUME: &str = "jaco-restic-cache";
const CACHE_PATH: &str = "/jaco/cache";
const RESTORE_PATH: &str = "/tmp/restore";

/// The executables and settings on this node that restic needs.
#[derive(Debug, Clone, Default)]
pub(super) struct Installation {
    pub(super) restic: PathBuf,
    /// The major and minor version.
    pub(super) version: (u32, u32),
    /// The `ssh` executable, for SFTP.
    pub(super) ssh: PathBuf,
    /// The node's CA bundle.
    pub(super) ca_bundle: Option<PathBuf>,
    /// Proxy environment variables, such as `HTTPS_PROXY`.
    pub(super) proxy_variables: Vec<(String, String)>,
}

impl Command {
    /// Whether the command writes to the repository. Other commands take no lock, so a dead node's lock cannot block a
    /// restore, and read-only credentials are sufficient.
    fn writes(&self) -> bool {
        match self {
            Command::Lock
            | Command::Init
            | Command::AddKey(_)
            | Command::SaveVolumes(..)
            | Command::SaveCluster(..)
            | Command::Tag(..)
            | Command::Forget(_)
            | Command::Prune
            | Command::Unlock => true,
            Command::Open
            | Command::Snapshots
            | Command::Fetch(..)
            | Command::Unpack(..)
            | Command::DumpStore(..)
            | Command::Check => false,
        }
    }
}

pub(super) fn plan(
    access: &Access,
    command: &Command,
    installation: &Installation,
) -> (HelperRequest, HelperResources) {
    let mut request = HelperRequest { program: installation.restic.clone(), ..HelperRequest::default() };
    let mut resources = HelperResources::default();
    resources.mount_read_only(&installation.restic);
    add_command(&mut request, &mut resources, command, installation.version);
    add_repository(&mut request, &mut resources, access, command, installation);
    // Read-only commands skip the cache, which would hide damage from a restore test.
    if command.writes() {
        resources.volumes.push((CACHE_VOLUME.to_owned(), CACHE_PATH.to_owned(), true));
        request.add(&["--cache-dir", CACHE_PATH, "--cleanup-cache"]);
    } else {
        request.add(&["--no-lock", "--no-cache"]);
    }
    request.set("RESTIC_PASSWORD", access.secrets.password.reveal());
    request.set("RESTIC_KEY_HINT", &access.secrets.key_hint);
    request.set("TZ", "UTC");
    (request, resources)
}

impl HelperRequest {
    fn add(&mut self, arguments: &[&str]) {
        self.arguments.extend(arguments.iter().map(|&argument| argument.to_owned()));
    }

    fn set(&mut self, name: &str, value: &str) {
        self.environment.insert(name.to_owned(), value.to_owned().into());
    }

    fn write(&mut self, name: &str, content: SecretText) {
        self.files.insert(name.to_owned(), content);
    }

    fn add_backup(&mut self, SnapshotMetadata { host, time_ms, tags }: &SnapshotMetadata) {
        let time = jiff::Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or_default();
        self.add(&["backup", "--json", "--quiet", "--host", host, "--time", &time.strftime("%F %T").to_string()]);
        tags.iter().for_each(|tag| self.add(&["--tag", tag]));
    }
}

fn add_command(request: &mut HelperRequest, resources: &mut HelperResources, command: &Command, version: (u32, u32)) {
    match command {
        Command::Open => request.add(&["cat", "config"]),
        Command::Lock => request.add(&["key", "list", "--json"]),
        Command::Init => request.add(&["init", "--quiet"]),
        Command::AddKey(password) => {
            request.write("password", password.clone());
            request.add(&["key", "add", "--new-password-file", "password", "--user", "jacod", "--host", "cluster"]);
        }
        Command::Snapshots => request.add(&["snapshots", "--json"]),
        Command::SaveVolumes(volumes, metadata) => {
            request.add_backup(metadata);
            // Size and modification time are unreliable for memory-mapped files, so read every file.
            request.add(&["--force"]);
            for (volume, path) in volumes {
                resources.volumes.push((volume.clone(), path.clone(), false));
                request.add(&[path]);
            }
        }
        Command::SaveCluster(dir, metadata) => {
            request.add_backup(metadata);
            resources.paths.push((dir.clone(), CLUSTER_PATH.to_owned(), false));
            // Image blobs are content-addressed, so those in the last snapshot need not be read again.
            request.add(&["--ignore-inode", CLUSTER_PATH]);
        }
        Command::Fetch(snapshot, volumes) => {
            request.add(&["restore", snapshot, "--target", RESTORE_PATH]);
            for (volume, path) in volumes {
                resources.volumes.push((volume.clone(), format!("{RESTORE_PATH}{path}"), true));
                request.add(&["--include", path]);
            }
            if version >= (0, 15) {
                request.add(&["--sparse"]);
            }
            if version >= (0, 18) {
                // Other attributes, such as SELinux labels, are specific to the node that created the backup.
                for attribute in ["user.*", "system.posix_acl_*", "security.capability"] {
                    request.add(&["--include-xattr", attribute]);
                }
            }
        }
        Command::Unpack(snapshot, dir) => request.add(&["restore", snapshot, "--target", &dir.to_string_lossy()]),
        Command::DumpStore(snapshot, _) => request.add(&["dump", snapshot, &format!("{CLUSTER_PATH}/{STORE_FILE}")]),
        Command::Check => request.add(&["check", "--quiet"]),
        Command::Tag(snapshots, tag) => {
            request.add(&["tag", "--quiet", "--add", tag]);
            request.arguments.extend(snapshots.iter().cloned());
        }
        Command::Forget(snapshots) => {
            request.add(&["forget", "--quiet"]);
            request.arguments.extend(snapshots.iter().cloned());
        }
        Command::Prune => request.add(&["prune", "--quiet"]),
        Command::Unlock => request.add(&["unlock", "--quiet"]),
    }
}

fn add_repository(
    request: &mut HelperRequest,
    resources: &mut HelperResources,
    access: &Access,
    command: &Command,
    installation: &Installation,
) {
    let secrets = &access.secrets;
    request.set("RESTIC_REPOSITORY", &access.address.to_string());
    match &access.address {
        Address::Directory(path) if access.other_node.is_some() => {
            request.set("RESTIC_REPOSITORY", &format!("sftp:node:{path}"));
            request.add(&["--option", "sftp.command=/jacod restic-helper --connect"]);
            request.tunnel = Some(TunnelEnd::Client);
        }
        Address::Directory(path) => resources.mount_repository(path, command.writes(), *command == Command::Init),
        Address::S3(_) => {
            resources.has_network = true;
            request.environment.extend(secrets.variables.clone());
            installation.proxy_variables.iter().for_each(|(name, value)| request.set(name, value));
            if !secrets.authority.is_empty() {
                request.write("authority.pem", secrets.authority.clone().into());
                request.add(&["--cacert", "authority.pem"]);
            } else if let Some(file) = &installation.ca_bundle {
                resources.mount_read_only(file);
                request.set("SSL_CERT_FILE", &file.to_string_lossy());
            }
        }
        Address::Sftp(SftpAddress { user, host, port, .. }) => {
            resources.has_network = true;
            resources.mount_read_only(&installation.ssh);
            // ssh refuses to run as a user that has no name.
            resources.mount_read_only("/etc/passwd".as_ref());
            request.write("ssh-key", secrets.ssh_key.clone());
            request.write("known-hosts", secrets.known_hosts.clone().into());
            let ssh = format!(
                "sftp.command={} -F none -i ssh-key -oIdentitiesOnly=yes -oBatchMode=yes -oUserKnownHostsFile=known-hosts \
                 -oStrictHostKeyChecking=yes -oConnectTimeout=20 -oServerAliveInterval=20 -p {port} -l {user} {host} -s sftp",
                installation.ssh.display()
            );
            request.add(&["--option", &ssh]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Secrets;

    fn planned(address: &str, command: &Command) -> (HelperRequest, HelperResources) {
        let variables = [("AWS_SECRET_ACCESS_KEY".to_owned(), "hunter2".to_owned().into())].into();
        let secrets = Secrets { variables, ssh_key: "hunter2".to_owned().into(), ..Secrets::default() };
        let (address, secrets) = (Address::parse(address).unwrap(), secrets.with_password("hunter2"));
        plan(&Access { address, other_node: None, secrets }, command, &Installation::default())
    }

    #[test]
    fn secrets_are_not_in_arguments_or_container_settings() {
        for address in ["/backups", "s3:host/bucket", "sftp:user@host:path"] {
            for command in [Command::Open, Command::AddKey("hunter2".to_owned().into())] {
                let (request, resources) = planned(address, &command);
                assert!(!format!("{request:?} {resources:?}").contains("hunter2"), "{address}");
                assert_eq!(request.environment["RESTIC_PASSWORD"].reveal(), "hunter2");
            }
        }
    }

    #[test]
    fn only_init_creates_the_directory_and_a_restore_mounts_it_read_only() {
        assert_eq!(planned("/backups", &Command::Init).1.new_directories, ["/backups"]);
        for (command, is_written) in [(Command::Prune, true), (Command::Fetch("id".into(), Vec::new()), false)] {
            let resources = planned("/backups", &command).1;
            assert!(resources.paths.contains(&("/backups".into(), "/backups".into(), is_written)));
            assert!(resources.new_directories.is_empty() && !resources.has_network);
        }
    }
}
