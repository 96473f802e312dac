//! Logs in to a server with the system's `ssh`, and runs the functions of `remote.sh` there as root.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use futures_util::FutureExt;
use jaco_client::ssh::{Destination, Process, Tunnel};
use jaco_client::{Client, Endpoint};
use jaco_types::{ErrorCode, UserError};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::invocation::Invocation;

const SCRIPT: &str = include_str!("remote.sh");
const LOGIN_MARKER: &str = "jaco-uid=";

/// A server with an open SSH connection, which all commands share so that the user logs in only once.
pub struct Server {
    shell: Shell,
    /// Ends with this process even if that is killed, because its input closes.
    _connection: Process,
    _control_directory: TempDir,
    /// Tells whether two destinations are the same machine.
    boot: String,
    /// The Debian architecture, or empty if the server has no `dpkg`.
    pub architecture: String,
    /// The installed version of JACO, or empty.
    pub installed: String,
    /// Whether it has the data of a node.
    pub is_member: bool,
}

#[derive(Clone)]
struct Shell {
    destination: Destination,
    control_option: String,
    sudo: Sudo,
}

#[derive(Clone)]
enum Sudo {
    NotNeeded,
    WithoutPassword,
    /// The password and a newline.
    WithPassword(Arc<[u8]>),
}

impl Shell {
    async fn start(&self, arguments: &[&str]) -> io::Result<Process> {
        let prefix = match self.sudo {
            Sudo::NotNeeded => "",
            Sudo::WithoutPassword => "sudo -n ",
            // With `-k`, sudo always consumes the password, which would otherwise become the command's input.
            Sudo::WithPassword(_) => "sudo -k -S -p '' ",
        };
        let words = Vec::from_iter([SCRIPT, "sh"].iter().chain(arguments).map(|word| quote(word)));
        let mut ssh = self.destination.command(&[&self.control_option, "-oControlMaster=no", "-oBatchMode=yes"]);
        ssh.arg(format!("{prefix}sh -c {}", words.join(" ")));
        let mut process = Process::start(ssh)?;
        if let Sudo::WithPassword(line) = &self.sudo {
            process.write_all(line).await?;
        }
        Ok(process)
    }

    async fn run(&self, arguments: &[&str], input: &[u8]) -> io::Result<String> {
        let mut process = self.start(arguments).await?;
        // If the command does not read its input, its own error is the useful one.
        process.write_all(input).await.ok();
        process.finish().await
    }

    /// Finds out how to become root. `known` is a password that worked on another server.
    async fn choose_sudo(&mut self, known: Option<&Sudo>, invocation: &Invocation<'_>) -> Result<(), UserError> {
        let denied = |shell: &Shell, reason: io::Error| {
            let text = format!("cannot become root ({reason}); log in as root, or allow this user to run sudo");
            error(&shell.destination, ErrorCode::PermissionDenied, text)
        };
        self.sudo = Sudo::WithoutPassword;
        let Err(reason) = self.run(&["true"], &[]).await else { return Ok(()) };
        if !reason.to_string().contains("password") || !io::stdin().is_terminal() {
            return Err(denied(self, reason));
        }
        if let Some(known) = known {
            self.sudo = known.clone();
            if self.run(&["true"], &[]).await.is_ok() {
                return Ok(());
            }
        }
        invocation.note(&format!("sudo on {} needs a password.", self.destination));
        let password = crate::secret::read_value(None, "Password").await?;
        self.sudo = Sudo::WithPassword([&password[..], b"\n"].concat().into());
        self.run(&["true"], &[]).await.map(drop).map_err(|reason| denied(self, reason))
    }
}

impl Server {
    /// Logs in to one server after the other, because `ssh` and `sudo` may prompt. Reports every server that fails.
    pub async fn connect_all(
        destinations: &[Destination],
        invocation: &Invocation<'_>,
    ) -> Result<Vec<Server>, Vec<UserError>> {
        let (mut servers, mut errors) = (Vec::<Server>::new(), Vec::new());
        for destination in destinations {
            let mut known = servers.iter().map(|server| &server.shell.sudo);
            let known = known.rfind(|sudo| matches!(sudo, Sudo::WithPassword(_)));
            match Server::connect(destination, known, invocation).await {
                Ok(server) => match servers.iter().find(|other| other.boot == server.boot) {
                    Some(same) => errors.push(
                        server.error(ErrorCode::Usage, format!("it is the same server as {}", same.destination())),
                    ),
                    None => servers.push(server),
                },
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() { Ok(servers) } else { Err(errors) }
    }

    async fn connect(
        destination: &Destination,
        known: Option<&Sudo>,
        invocation: &Invocation<'_>,
    ) -> Result<Server, UserError> {
        // The path of a socket is limited to about 100 bytes, which $TMPDIR may exceed.
        let directory = tempfile::Builder::new().prefix("jaco-ssh-").tempdir_in("/tmp");
        let directory = directory.map_err(|error| UserError::internal("cannot create a directory in /tmp", error))?;
        let control_option = format!("-oControlPath={}/socket", directory.path().display());
        let mut shell = Shell { destination: destination.clone(), control_option, sudo: Sudo::NotNeeded };
        let unreachable = |reason| error(destination, ErrorCode::Unreachable, format!("cannot log in: {reason}"));
        let (connection, is_root) = log_in(&shell).await.map_err(unreachable)?;
        if !is_root {
            shell.choose_sudo(known, invocation).await?;
        }
        let facts = shell.run(&["facts"], &[]).await;
        let facts = facts.map_err(|reason| error(destination, ErrorCode::ValidationFailed, reason))?;
        let fact = |key: &str| facts.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default().to_owned();
        Ok(Server {
            shell,
            _connection: connection,
            _control_directory: directory,
            boot: fact("boot="),
            architecture: fact("architecture="),
            installed: fact("installed="),
            is_member: !fact("member=").is_empty(),
        })
    }

    pub fn destination(&self) -> &Destination {
        &self.shell.destination
    }

    /// Returns an error about this server.
    pub fn error(&self, code: ErrorCode, reason: impl std::fmt::Display) -> UserError {
        error(self.destination(), code, reason)
    }

    /// Starts a function of `remote.sh`.
    pub async fn start(&self, arguments: &[&str]) -> io::Result<Process> {
        self.shell.start(arguments).await
    }

    /// Runs a function of `remote.sh`, and returns its output. A failure gets the given code.
    pub async fn run(&self, arguments: &[&str], input: &[u8], code: ErrorCode) -> Result<String, UserError> {
        self.shell.run(arguments, input).await.map_err(|reason| self.error(code, reason))
    }

    /// Returns a client for the control socket of the server's daemon.
    pub async fn client(&self) -> Result<Client, UserError> {
        let shell = self.shell.clone();
        let start = Arc::new(move || {
            let shell = shell.clone();
            async move { shell.start(&["staged", "dial"]).await }.boxed()
        });
        Client::connect(Endpoint::Tunnel(Tunnel { destination: self.destination().clone(), start })).await
    }
}

/// Opens the shared connection, and returns whether the user is root.
async fn log_in(shell: &Shell) -> io::Result<(Process, bool)> {
    let mut ssh = shell.destination.command(&[&shell.control_option, "-oControlMaster=yes", "-oControlPersist=no"]);
    ssh.arg(format!("sh -c 'echo {LOGIN_MARKER}$(id -u); exec cat'"));
    let mut connection = Process::start(ssh)?;
    let first = BufReader::new(&mut connection).lines().next_line().await?;
    match first.as_deref().map(|line| line.strip_prefix(LOGIN_MARKER)) {
        Some(Some(id)) => Ok((connection, id == "0")),
        // Cloud images print which user to log in as. Any other text would corrupt the tunnel to the daemon.
        Some(None) => Err(io::Error::other(format!(
            "the login shell must print nothing, but printed {:?}",
            first.unwrap_or_default()
        ))),
        None => Err(connection.finish().await.err().unwrap_or_else(|| io::Error::other("the user has no shell"))),
    }
}

fn error(destination: &Destination, code: ErrorCode, reason: impl std::fmt::Display) -> UserError {
    UserError::new(code, format!("{destination}: {reason}")).with("server", destination)
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', "'\"'\"'"))
}
