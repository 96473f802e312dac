//! Translates a command into restic's arguments, environment variables, files and mounts. Does no I/O.

use std::path::PathBuf;

use jaco_types::secret::SecretText;

use super::{Access, CLUSTER_PATH, Command, Label, STORE_FILE};
use crate::address::{Address, SftpAddress};
use crate::helper::{Order, TunnelEnd};
use crate::launch::Needs;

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
    pub(super) authorities: Option<PathBuf>,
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

pub(super) fn plan(access: &Access, command: &Command, installed: &Installation) -> (Order, Needs) {
    let mut order = Order { program: installed.restic.clone(), ..Order::default() };
    let mut needs = Needs::default();
    needs.read(&installed.restic);
    add_command(&mut order, &mut needs, command, installed.version);
    add_repository(&mut order, &mut needs, access, command, installed);
    // Read-only commands skip the cache, which would hide damage from a restore test.
    if command.writes() {
        needs.volumes.push((CACHE_VOLUME.to_owned(), CACHE_PATH.to_owned(), true));
        order.add(&["--cache-dir", CACHE_PATH, "--cleanup-cache"]);
    } else {
        order.add(&["--no-lock", "--no-cache"]);
    }
    order.set("RESTIC_PASSWORD", access.secrets.password.reveal());
    order.set("RESTIC_KEY_HINT", &access.secrets.key_hint);
    order.set("TZ", "UTC");
    (order, needs)
}

impl Order {
    fn add(&mut self, arguments: &[&str]) {
        self.arguments.extend(arguments.iter().map(|&argument| argument.to_owned()));
    }

    fn set(&mut self, name: &str, value: &str) {
        self.environment.insert(name.to_owned(), value.to_owned().into());
    }

    fn write(&mut self, name: &str, content: SecretText) {
        self.files.insert(name.to_owned(), content);
    }

    fn add_backup(&mut self, Label { host, time_ms, tags }: &Label) {
        let time = jiff::Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or_default();
        self.add(&["backup", "--json", "--quiet", "--host", host, "--time", &time.strftime("%F %T").to_string()]);
        tags.iter().for_each(|tag| self.add(&["--tag", tag]));
    }
}

fn add_command(order: &mut Order, needs: &mut Needs, command: &Command, version: (u32, u32)) {
    match command {
        Command::Open => order.add(&["cat", "config"]),
        Command::Lock => order.add(&["key", "list", "--json"]),
        Command::Init => order.add(&["init", "--quiet"]),
        Command::AddKey(password) => {
            order.write("password", password.clone());
            order.add(&["key", "add", "--new-password-file", "password", "--user", "jacod", "--host", "cluster"]);
        }
        Command::Snapshots => order.add(&["snapshots", "--json"]),
        Command::SaveVolumes(volumes, label) => {
            order.add_backup(label);
            // Size and modification time are unreliable for memory-mapped files, so read every file.
            order.add(&["--force"]);
            for (volume, path) in volumes {
                needs.volumes.push((volume.clone(), path.clone(), false));
                order.add(&[path]);
            }
        }
        Command::SaveCluster(folder, label) => {
            order.add_backup(label);
            needs.paths.push((folder.clone(), CLUSTER_PATH.to_owned(), false));
            // Image blobs are content-addressed, so those in the last snapshot need not be read again.
            order.add(&["--ignore-inode", CLUSTER_PATH]);
        }
        Command::Fetch(snapshot, volumes) => {
            order.add(&["restore", snapshot, "--target", RESTORE_PATH]);
            for (volume, path) in volumes {
                needs.volumes.push((volume.clone(), format!("{RESTORE_PATH}{path}"), true));
                order.add(&["--include", path]);
            }
            if version >= (0, 15) {
                order.add(&["--sparse"]);
            }
            if version >= (0, 18) {
                // Other attributes, such as SELinux labels, are specific to the node that created the backup.
                for attribute in ["user.*", "system.posix_acl_*", "security.capability"] {
                    order.add(&["--include-xattr", attribute]);
                }
            }
        }
        Command::Unpack(snapshot, folder) => order.add(&["restore", snapshot, "--target", &folder.to_string_lossy()]),
        Command::DumpStore(snapshot, _) => order.add(&["dump", snapshot, &format!("{CLUSTER_PATH}/{STORE_FILE}")]),
        Command::Check => order.add(&["check", "--quiet"]),
        Command::Tag(snapshots, tag) => {
            order.add(&["tag", "--quiet", "--add", tag]);
            order.arguments.extend(snapshots.iter().cloned());
        }
        Command::Forget(snapshots) => {
            order.add(&["forget", "--quiet"]);
            order.arguments.extend(snapshots.iter().cloned());
        }
        Command::Prune => order.add(&["prune", "--quiet"]),
        Command::Unlock => order.add(&["unlock", "--quiet"]),
    }
}

fn add_repository(order: &mut Order, needs: &mut Needs, access: &Access, command: &Command, installed: &Installation) {
    let secrets = &access.secrets;
    order.set("RESTIC_REPOSITORY", &access.address.to_string());
    match &access.address {
        Address::Directory(path) if access.other_node.is_some() => {
            order.set("RESTIC_REPOSITORY", &format!("sftp:node:{path}"));
            order.add(&["--option", "sftp.command=/jacod restic-helper --connect"]);
            order.tunnel = Some(TunnelEnd::Client);
        }
        Address::Directory(path) => needs.directory(path, command.writes(), *command == Command::Init),
        Address::S3(_) => {
            needs.has_network = true;
            order.environment.extend(secrets.variables.clone());
            installed.proxy_variables.iter().for_each(|(name, value)| order.set(name, value));
            if !secrets.authority.is_empty() {
                order.write("authority.pem", secrets.authority.clone().into());
                order.add(&["--cacert", "authority.pem"]);
            } else if let Some(file) = &installed.authorities {
                needs.read(file);
                order.set("SSL_CERT_FILE", &file.to_string_lossy());
            }
        }
        Address::Sftp(SftpAddress { user, host, port, .. }) => {
            needs.has_network = true;
            needs.read(&installed.ssh);
            // ssh refuses to run as a user that has no name.
            needs.read("/etc/passwd".as_ref());
            order.write("ssh-key", secrets.ssh_key.clone());
            order.write("known-hosts", secrets.known_hosts.clone().into());
            let ssh = format!(
                "sftp.command={} -F none -i ssh-key -oIdentitiesOnly=yes -oBatchMode=yes -oUserKnownHostsFile=known-hosts \
                 -oStrictHostKeyChecking=yes -oConnectTimeout=20 -oServerAliveInterval=20 -p {port} -l {user} {host} -s sftp",
                installed.ssh.display()
            );
            order.add(&["--option", &ssh]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::Secrets;

    fn planned(address: &str, command: &Command) -> (Order, Needs) {
        let variables = [("AWS_SECRET_ACCESS_KEY".to_owned(), "hunter2".to_owned().into())].into();
        let secrets = Secrets { variables, ssh_key: "hunter2".to_owned().into(), ..Secrets::default() };
        let (address, secrets) = (Address::parse(address).unwrap(), secrets.with_password("hunter2"));
        plan(&Access { address, other_node: None, secrets }, command, &Installation::default())
    }

    #[test]
    fn no_secret_is_an_argument_or_a_setting_of_the_container() {
        for address in ["/backups", "s3:host/bucket", "sftp:user@host:path"] {
            for command in [Command::Open, Command::AddKey("hunter2".to_owned().into())] {
                let (order, needs) = planned(address, &command);
                assert!(!format!("{order:?} {needs:?}").contains("hunter2"), "{address}");
                assert_eq!(order.environment["RESTIC_PASSWORD"].reveal(), "hunter2");
            }
        }
    }

    #[test]
    fn only_init_makes_a_directory_and_a_restore_cannot_write_to_it() {
        assert_eq!(planned("/backups", &Command::Init).1.new_directories, ["/backups"]);
        for (command, is_written) in [(Command::Prune, true), (Command::Fetch("id".into(), Vec::new()), false)] {
            let needs = planned("/backups", &command).1;
            assert!(needs.paths.contains(&("/backups".into(), "/backups".into(), is_written)));
            assert!(needs.new_directories.is_empty() && !needs.has_network);
        }
    }
}
