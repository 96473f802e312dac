//! Runs the `jaco` binary in tests.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// Builds a `jaco` command with an empty environment.
pub fn jaco(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jaco"));
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

/// Builds a `jaco` command that connects to this socket.
pub fn jaco_at(socket: &Path, arguments: &[&str]) -> Command {
    let mut command = jaco(arguments);
    command.env("JACO_SOCKET", socket);
    command
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandResult {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl CommandResult {
    /// Parses standard output as one JSON value.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Parses standard error as a single JSON error object.
    pub fn error(&self) -> Value {
        let value: Value = serde_json::from_str(&self.stderr).unwrap_or_else(|error| panic!("{error}: {self:?}"));
        assert_eq!(self.stderr.lines().count(), 1, "{self:?}");
        assert_eq!(value["error"]["exit_code"], self.code, "{self:?}");
        value["error"].clone()
    }
}

impl From<Output> for CommandResult {
    fn from(output: Output) -> CommandResult {
        CommandResult {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

/// Passes the token on standard input.
pub fn by_stdin<'a>(command: &'a mut Command, token: &str) -> &'a mut Command {
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(token.as_bytes()).unwrap();
    command.args(["--token-file", "-"]).stdin(reader)
}

/// Runs a command to completion.
pub fn run(command: &mut Command) -> CommandResult {
    command.output().unwrap().into()
}

/// Starts a command with piped output.
pub fn start(command: &mut Command) -> Child {
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Reads standard output until it contains `wanted`.
pub fn read_until(child: &mut Child, wanted: &str) -> String {
    let stdout = child.stdout.as_mut().unwrap();
    let mut read = Vec::new();
    let mut buffer = [0; 4096];
    while !String::from_utf8_lossy(&read).contains(wanted) {
        let count = stdout.read(&mut buffer).unwrap();
        assert!(count > 0, "ended before {wanted:?}: {}", String::from_utf8_lossy(&read));
        read.extend_from_slice(&buffer[..count]);
    }
    String::from_utf8(read).unwrap()
}

/// Waits up to ten seconds for a condition.
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(10);
    while !holds() {
        assert!(Instant::now() < end, "{what}: not within 10 s");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Creates a directory with a `jaco.yaml` and a `compose.yml`.
pub fn project(jaco: &str, compose: &str) -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("jaco.yaml"), jaco).unwrap();
    std::fs::write(directory.path().join("compose.yml"), compose).unwrap();
    let path = directory.path().join("jaco.yaml");
    (directory, path)
}

/// Creates a minimal project.
pub fn small_project() -> (tempfile::TempDir, PathBuf) {
    project("deployment: shop\n", "services:\n  web:\n    image: web:1\n")
}

/// Sends SIGINT, as Ctrl-C does.
pub fn interrupt(child: &Child) {
    let id = rustix::process::Pid::from_child(child);
    rustix::process::kill_process(id, rustix::process::Signal::INT).unwrap();
}
