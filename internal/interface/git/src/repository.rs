//! Lists and fetches branches with `git`, in a private temporary directory.

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_types::GitSource;
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::time::{sleep, timeout};

use crate::apply::ApplyError;
use crate::plan::{Listing, Target};
use crate::process::{self, Log, one_line};
use crate::secrets::Secrets;
use crate::tree::Limits;

const LIST_TIMEOUT: Duration = Duration::from_secs(20);
const FETCH_TIMEOUT: Duration = Duration::from_mins(10);
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_OUTPUT_BYTES: u64 = 32 << 20;
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY"];
/// Uses no configuration or key of the node. Git passes this to a shell, which expands the variables.
const SSH_COMMAND: &str = r#"ssh -F none -i "$HOME/key" -o IdentitiesOnly=yes -o BatchMode=yes -o LogLevel=ERROR \
    -o ConnectTimeout=10 -o ServerAliveInterval=15 -o GlobalKnownHostsFile=none -o UpdateHostKeys=no \
    -o "UserKnownHostsFile=\"$HOME/known_hosts\"" -o StrictHostKeyChecking=$HOST_KEY_CHECKING"#;

/// These attributes could make a file many times larger than its blob.
const ATTRIBUTES: &str = "* -ident !working-tree-encoding\n";

/// A remote repository, and a directory with its credentials and checkout. Dropping it deletes the directory.
pub(crate) struct Repository {
    url: String,
    /// Set only before a source is added, so that an admin sees the key that is accepted.
    accepts_new_host: bool,
    home: PathBuf,
    directory: Option<TempDir>,
}

impl Drop for Repository {
    fn drop(&mut self) {
        // A checkout can have many files.
        let directory = self.directory.take();
        tokio::task::spawn_blocking(move || drop(directory));
    }
}

impl Repository {
    pub(crate) async fn open(work_directory: &Path, source: &GitSource, secrets: &Secrets) -> io::Result<Repository> {
        let files = [("key", secrets.private_key.reveal().to_owned()), ("known_hosts", source.known_hosts.clone())];
        let parent = work_directory.to_owned();
        let create = move || {
            DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
            let directory = tempfile::tempdir_in(parent)?;
            for (name, text) in files.iter().filter(|(_, text)| !text.is_empty()) {
                std::fs::write(directory.path().join(name), text)?;
                std::fs::set_permissions(directory.path().join(name), Permissions::from_mode(0o600))?;
            }
            io::Result::Ok(directory)
        };
        let directory = tokio::task::spawn_blocking(create).await??;
        let home = directory.path().to_owned();
        Ok(Repository { url: source.url.clone(), accepts_new_host: false, home, directory: Some(directory) })
    }

    /// Generates a deploy key, and returns its private and public part.
    pub(crate) async fn generate_key(&self, comment: &str) -> io::Result<(String, String)> {
        let mut keygen = process::command("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", comment, "-f"]).arg(self.home.join("key"));
        output(&mut keygen, "openssh-client").await?;
        let read = |name| tokio::fs::read_to_string(self.home.join(name));
        Ok((read("key").await?, read("key.pub").await?.trim().to_owned()))
    }

    /// Lists the branches. If no host key is known yet, accepts the server's key; see [`Self::known_hosts`].
    pub(crate) async fn list_first(&mut self) -> io::Result<Listing> {
        self.accepts_new_host = self.known_hosts().await.is_empty();
        self.list().await
    }

    pub(crate) async fn known_hosts(&self) -> String {
        tokio::fs::read_to_string(self.home.join("known_hosts")).await.unwrap_or_default()
    }

    pub(crate) async fn list(&self) -> io::Result<Listing> {
        let arguments = ["ls-remote", "--heads", "--", &self.url];
        let listed = timeout(LIST_TIMEOUT, self.git(&self.home, &arguments)).await;
        let timed_out = |_| io::Error::other(format!("the server did not respond within {} s", LIST_TIMEOUT.as_secs()));
        parse_listing(&listed.map_err(timed_out)??).ok_or_else(|| io::Error::other("the list of branches is invalid"))
    }

    /// Fetches the head of the target's branch, and updates the target if the branch has moved since it was listed.
    /// Returns the root of the checkout, which is named `name`, and the commit's subject.
    pub(crate) async fn check_out(
        &self,
        name: &str,
        target: &mut Target,
        limits: Limits,
        log: &Log,
    ) -> Result<(PathBuf, String), ApplyError> {
        let root = self.home.join("checkout").join(name);
        let too_large = || ApplyError::Rejected(limits.exceeded());
        let failed = |error| ApplyError::Interrupted(format!("cannot fetch the commit: {error}"));
        tokio::select! {
            fetched = self.fetch(&root, target) => fetched.map_err(failed)?,
            () = until_larger(root.join(".git/objects/pack"), limits.bytes) => return Err(too_large()),
            () = sleep(FETCH_TIMEOUT) => return Err(failed(io::ErrorKind::TimedOut.into())),
        }
        let unpacked = timeout(FETCH_TIMEOUT, self.unpack(&root, target, limits, log)).await;
        match unpacked.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(subject) => Ok((root, subject)),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => Err(too_large()),
            Err(error) => Err(ApplyError::Rejected(format!("cannot check out the commit: {error}"))),
        }
    }

    async fn fetch(&self, root: &Path, target: &Target) -> io::Result<()> {
        tokio::fs::create_dir_all(root.join(".git/info")).await?;
        tokio::fs::write(root.join(".git/info/attributes"), ATTRIBUTES).await?;
        let format = if target.commit.len() == 64 { "--object-format=sha256" } else { "--object-format=sha1" };
        self.git(root, &["init", "--quiet", "--template=", format]).await?;
        let branch = format!("refs/heads/{}", target.branch);
        // With `--keep`, the download is a single file, whose size is cheap to watch.
        self.git(root, &["fetch", "--quiet", "--keep", "--depth=1", "--no-tags", "--", &self.url, &branch]).await?;
        Ok(())
    }

    /// Writes the files of the fetched commit, and returns its subject.
    async fn unpack(&self, root: &Path, target: &mut Target, limits: Limits, log: &Log) -> io::Result<String> {
        let head = self.git(root, &["log", "-1", "--format=%H %<(120,trunc)%s", "FETCH_HEAD"]).await?;
        let head = String::from_utf8_lossy(&head);
        let (commit, subject) = head.split_once(' ').unwrap_or_default();
        target.commit = commit.to_owned();
        // Check the size first, because a small pack can describe a huge tree.
        let entries = self.git(root, &["ls-tree", "-r", "-t", "-z", "--long", "FETCH_HEAD"]).await?;
        for submodule in limits.check(&entries).ok_or(io::ErrorKind::FileTooLarge)? {
            log.append(format!("Warning: submodules are not fetched, so {submodule} is empty\n").as_bytes());
        }
        self.git(root, &["checkout", "--quiet", "--detach", "FETCH_HEAD"]).await?;
        Ok(one_line(subject))
    }

    async fn git(&self, directory: &Path, arguments: &[&str]) -> io::Result<Vec<u8>> {
        let mut git = process::command("git");
        git.args(["-c", "gc.auto=0", "-c", "maintenance.auto=false"]);
        git.args(arguments).current_dir(directory).env("HOME", &self.home).env("GIT_CEILING_DIRECTORIES", &self.home);
        git.env("HOST_KEY_CHECKING", if self.accepts_new_host { "accept-new" } else { "yes" }).envs([
            ("GIT_ALLOW_PROTOCOL", "https:http:ssh:git"),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_ALLOC_LIMIT", "512m"),
            ("GIT_SSH_COMMAND", SSH_COMMAND),
        ]);
        for name in PROXY_VARIABLES {
            // curl reads some of them only in lower case.
            let value = std::env::var_os(name).or_else(|| std::env::var_os(name.to_lowercase()));
            git.envs(value.map(|value| (name.to_lowercase(), value)));
        }
        output(&mut git, "git").await
    }
}

/// Runs a program of this Debian package.
async fn output(command: &mut tokio::process::Command, package: &str) -> io::Result<Vec<u8>> {
    let read = async |stdout: tokio::process::ChildStdout| {
        let mut output = Vec::new();
        if stdout.take(MAX_OUTPUT_BYTES + 1).read_to_end(&mut output).await? as u64 > MAX_OUTPUT_BYTES {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the output of git is too large"));
        }
        Ok(output)
    };
    let errors = Log::default();
    let (status, output) = process::run(command, &[], &errors, read).await?;
    match status.code() {
        Some(0) => Ok(output),
        Some(127) => Err(io::Error::other(format!("{package} is not installed; install it on every node"))),
        Some(_) => Err(io::Error::other(explain(&errors.text()))),
        None => Err(io::Error::other(format!("{package} ended with {status}"))),
    }
}

/// Condenses what `git` and `ssh` print into one line.
fn explain(errors: &str) -> String {
    if errors.contains("Host key verification failed") {
        return "the server's SSH host key is not the known one; verify the output of `ssh-keyscan`, and pass it to \
                `jaco git add` or `jaco git set` with --known-hosts"
            .to_owned();
    }
    if errors.contains("could not read Username") {
        return "the repository does not exist, or is private; for a private one, use its SSH URL".to_owned();
    }
    let cause = errors.split("fatal: Could not read from remote").next().filter(|cause| !cause.trim().is_empty());
    one_line(&cause.unwrap_or(errors).replace("fatal: ", ""))
}

async fn until_larger(directory: PathBuf, limit: u64) {
    let size = async || {
        let (mut entries, mut bytes) = (tokio::fs::read_dir(&directory).await?, 0);
        while let Some(entry) = entries.next_entry().await? {
            bytes += entry.metadata().await?.len();
        }
        io::Result::Ok(bytes)
    };
    while !size().await.is_ok_and(|bytes| bytes > limit) {
        sleep(SIZE_CHECK_INTERVAL).await;
    }
}

/// Parses the output of `git ls-remote --heads`. Returns `None` if a line is invalid, because skipping it would make a
/// branch look deleted.
pub(crate) fn parse_listing(output: &[u8]) -> Option<Listing> {
    let parse = |line: &str| {
        let (commit, branch) = line.split_once("\trefs/heads/")?;
        let is_commit = [40, 64].contains(&commit.len()) && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_commit.then(|| (branch.to_owned(), commit.to_owned()))
    };
    String::from_utf8_lossy(output).lines().map(parse).collect()
}
