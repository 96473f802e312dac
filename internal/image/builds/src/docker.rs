//! Runs the Docker CLI against this node's Docker daemon, with a private configuration.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use jaco_proto::v1::build_event::Event;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

use crate::arguments::{configuration, secret_file, source_policy};
use crate::engine_cache::ApiVersion;
use crate::error::{BuildError, CannotBuild};
use crate::job::{Events, Job, RequiredFeatures, report};

/// From this version on, the CLI can use BuildKit only through the buildx plugin.
const MIN_VERSION_NEEDING_BUILDX: u32 = 23;
/// From this version on, Docker also applies a source policy when it reads an image configuration. Older versions
/// ignore it.
const MIN_VERSION_FOR_POLICY: (u32, ApiVersion) = (25, ApiVersion { major: 1, minor: 44 });
const MIN_VERSION_FOR_NAMED_CONTEXTS: (u32, ApiVersion) = (23, ApiVersion { major: 1, minor: 42 });
const POLICY_FILE: &str = "policy.json";
/// Timeout for commands other than builds.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer output lines are split.
const MAX_LINE_BYTES: u64 = 1000;
/// The number of output lines included in an error. The error is sent in a header, so their total size is limited too.
const MAX_TAIL_LINES: usize = 40;
const MAX_TAIL_BYTES: usize = 2000;
/// Environment variables that the CLI inherits, because it requests registry tokens itself.
const INHERITED_ENV: [&str; 8] =
    ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy", "SSL_CERT_FILE", "SSL_CERT_DIR"];

/// The paths for finding and running the Docker CLI.
#[derive(Clone)]
pub(crate) struct DockerPaths {
    pub(crate) search_path: OsString,
    pub(crate) socket: PathBuf,
    /// An in-memory directory.
    pub(crate) private_dir: PathBuf,
}

/// The result of a Docker CLI lookup.
#[derive(Clone)]
pub(crate) struct DockerCli {
    dir: PathBuf,
    major_version: Option<u32>,
    file: FileIdentity,
}

impl DockerCli {
    /// Whether the executable is still the file that was inspected.
    pub(crate) fn is_current(&self) -> bool {
        FileIdentity::of_binary_in(&self.dir).as_ref() == Some(&self.file)
    }

    /// Fails if the CLI or the daemon's API version is too old for a build.
    pub(crate) fn check(&self, features: RequiredFeatures, engine: Option<ApiVersion>) -> Result<(), CannotBuild> {
        let supports = |(cli_version, api)| self.major_version >= Some(cli_version) && engine >= Some(api);
        if features.source_policy && !supports(MIN_VERSION_FOR_POLICY) {
            return Err(CannotBuild::NoSourcePolicy);
        }
        if features.named_contexts && !supports(MIN_VERSION_FOR_NAMED_CONTEXTS) {
            return Err(CannotBuild::NoNamedContexts);
        }
        Ok(())
    }
}

/// Changes when a file is written or replaced.
#[derive(Clone, PartialEq, Eq)]
struct FileIdentity {
    inode: u64,
    changed_at: (i64, i64),
}

impl FileIdentity {
    fn of_binary_in(dir: &Path) -> Option<FileIdentity> {
        let file = std::fs::metadata(dir.join("docker")).ok().filter(std::fs::Metadata::is_file)?;
        Some(FileIdentity { inode: file.ino(), changed_at: (file.ctime(), file.ctime_nsec()) })
    }
}

/// A Docker CLI that can build. Dropping this removes its configuration, including the secrets.
pub(crate) struct Docker {
    dir: PathBuf,
    home: TempDir,
    paths: DockerPaths,
}

impl Docker {
    /// Finds the first `docker` on the search path that supports BuildKit.
    pub(crate) async fn find(paths: &DockerPaths) -> Result<DockerCli, CannotBuild> {
        let mut problem = CannotBuild::NoCli;
        for dir in std::env::split_paths(&paths.search_path) {
            let Some(file) = FileIdentity::of_binary_in(&dir) else { continue };
            let docker = Docker::in_dir(dir.clone(), paths)?;
            let major_version = docker.major_version().await;
            let has_builtin_buildkit = major_version.is_some_and(|major| major < MIN_VERSION_NEEDING_BUILDX);
            if has_builtin_buildkit || docker.query(&["buildx", "version"]).await.is_some() {
                let root = docker.query(&["info", "--format={{.DockerRootDir}}"]).await;
                root.filter(|root| !root.is_empty()).ok_or(CannotBuild::DaemonUnresponsive)?;
                return Ok(DockerCli { dir, major_version, file });
            }
            problem = CannotBuild::NoBuildx;
        }
        Err(problem)
    }

    /// Prepares the CLI that a lookup found.
    pub(crate) fn new(found: DockerCli, paths: &DockerPaths) -> Result<Docker, CannotBuild> {
        Ok(Docker::in_dir(found.dir, paths)?)
    }

    fn in_dir(dir: PathBuf, paths: &DockerPaths) -> io::Result<Docker> {
        std::fs::create_dir_all(&paths.private_dir)?;
        let private_dir = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let home = tempfile::Builder::new().permissions(private_dir).tempdir_in(&paths.private_dir)?;
        std::fs::write(home.path().join("config.json"), configuration(&dir, &[]))?;
        Ok(Docker { dir, home, paths: paths.clone() })
    }

    async fn major_version(&self) -> Option<u32> {
        self.query(&["--version"]).await?.trim_start_matches("Docker version ").split('.').next()?.parse().ok()
    }

    /// Removes a tag, and its image if it has no other tag. Returns whether the tag is gone.
    pub(crate) async fn remove_tag(&self, tag: &str) -> bool {
        self.query(&["image", "rm", tag]).await.is_some()
            || self.query(&["image", "ls", "--quiet", tag]).await.is_some_and(|ids| ids.is_empty())
    }

    /// Returns a command's output, or `None` if it fails or times out.
    async fn query(&self, arguments: &[&str]) -> Option<String> {
        let output = self.command().args(arguments).stdin(Stdio::null()).output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, output).await.ok()?.ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Writes a job's credentials and secrets to the files that its arguments reference. Also writes `namespace` to
    /// `.buildNodeID`, so that Docker caches each deployment's build contexts separately.
    pub(crate) fn write_secrets(&self, job: &Job, namespace: &str) -> Result<(), BuildError> {
        let write = |name: &str, content: &[u8]| std::fs::write(self.home.path().join(name), content);
        write("config.json", configuration(&self.dir, &job.logins).as_bytes())?;
        std::fs::create_dir(self.home.path().join("buildx"))?;
        for name in [".buildNodeID", "buildx/.buildNodeID"] {
            write(name, namespace.as_bytes())?;
        }
        if !job.denied_repositories.is_empty() {
            write(POLICY_FILE, source_policy(&job.denied_repositories).as_bytes())?;
        }
        for (index, id) in job.build.secrets.keys().enumerate() {
            let value = job.secrets.get(id).ok_or_else(|| BuildError::SecretNotSent { id: id.clone() })?;
            write(&secret_file(index), value)?;
        }
        Ok(())
    }

    /// Runs a build and streams its output. Dropping the future kills the CLI, and the Docker daemon then cancels the
    /// build.
    pub(crate) async fn build(&self, arguments: &[String], input: Stdio, events: &Events) -> Result<(), BuildError> {
        let (mut process, output) = self.start(arguments, input)?;
        let mut output = BufReader::new(output);
        let mut tail = VecDeque::new();
        loop {
            let mut line = Vec::new();
            if (&mut output).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await? == 0 {
                break;
            }
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            tail.push_back(line.clone());
            while tail.len() > MAX_TAIL_LINES || tail.iter().map(String::len).sum::<usize>() > MAX_TAIL_BYTES {
                tail.pop_front();
            }
            report(events, Event::Output(line)).await?;
        }
        let status = process.0.wait().await?;
        if status.success() {
            return Ok(());
        }
        let lines = || tail.iter().rev().filter(|line| !line.is_empty() && status.code().is_some());
        let reason = lines().find_map(|line| line.strip_prefix("ERROR: ")).or(lines().next().map(String::as_str));
        let reason = reason.map_or_else(|| format!("docker exited with {status}"), |line| format!("{line:.500}"));
        Err(BuildError::Docker { reason, output: Vec::from(tail).join("\n") })
    }

    fn start(&self, arguments: &[String], input: Stdio) -> io::Result<(ProcessGroup, pipe::Receiver)> {
        let (reader, writer) = io::pipe()?;
        let mut command = self.command();
        if self.home.path().join(POLICY_FILE).exists() {
            command.env("EXPERIMENTAL_BUILDKIT_SOURCE_POLICY", POLICY_FILE);
        }
        command.args(arguments).stdin(input).stdout(writer.try_clone()?).stderr(writer).process_group(0);
        Ok((ProcessGroup(command.spawn()?), pipe::Receiver::from_owned_fd(reader.into())?))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.dir.join("docker"));
        let host = OsString::from_iter(["unix://".as_ref(), self.paths.socket.as_os_str()]);
        let home: &Path = self.home.path();
        command.env_clear().envs(INHERITED_ENV.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
        command.env("PATH", &self.paths.search_path).env("DOCKER_HOST", host);
        command.env("HOME", home).env("DOCKER_CONFIG", home).current_dir(home);
        // Disable attestations. They include a timestamp, so an identical build would get a new digest and restart its
        // service.
        command.env("DOCKER_BUILDKIT", "1").env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1").kill_on_drop(true);
        // Keep buildx from running git in the context, whose `.git/config` can specify arbitrary commands.
        command.env("BUILDX_GIT_INFO", "0").env("GIT_DIR", "/dev/null");
        confine(&mut command);
        command
    }
}

/// Makes the child die with the daemon, whose systemd unit does not kill children, and drops the daemon's capabilities
/// from it.
#[allow(unsafe_code)] // Only the child itself can request both, before it calls exec.
fn confine(command: &mut Command) {
    let prepare = || {
        rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
        Ok(rustix::thread::clear_ambient_capability_set()?)
    };
    // SAFETY: the closure makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(prepare) };
}

/// The leader of a process group that also contains the buildx plugin.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // A reaped process no longer has an ID, so this never signals a reused PID.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // This fails only if the group has already exited.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}
