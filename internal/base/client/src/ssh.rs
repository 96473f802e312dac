//! Reaches a daemon through the system's `ssh`, so that the user's configuration, agent, jump hosts and known hosts
//! apply.

use std::fmt;
use std::io;
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::Arc;

use jaco_types::{ErrorCode, UserError};
use tokio::io::{AsyncRead, AsyncReadExt, Join};
use tokio::process::{Child, ChildStdin, ChildStdout};

const MAX_OUTPUT_BYTES: u64 = 64 << 10;

/// A server as `ssh` names it: `[USER@]HOST[:PORT]`, where the host may be an alias from the user's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination(String);

impl FromStr for Destination {
    type Err = UserError;

    fn from_str(text: &str) -> Result<Self, UserError> {
        let bare = text.strip_prefix("ssh://").unwrap_or(text);
        let is_allowed = |c: char| c.is_alphanumeric() || "@.:-_[]+".contains(c);
        let has_both_parts = bare.split('@').all(|part| !part.is_empty() && !part.starts_with(['-', ':']));
        if !has_both_parts || !bare.chars().all(is_allowed) {
            let text = format!("invalid SSH destination {text:?}: expected [USER@]HOST[:PORT]");
            return Err(UserError::new(ErrorCode::Usage, text));
        }
        Ok(Destination(bare.to_owned()))
    }
}

impl Destination {
    /// Returns an `ssh` command with these options, to which the caller may append a remote command.
    pub fn command(&self, options: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(options).args(["-T", "-oConnectTimeout=10", "-oServerAliveInterval=15", "-oRemoteCommand=none"]);
        ssh.args(["-oClearAllForwardings=yes", "--", &self.argument()]);
        ssh
    }

    /// `ssh` accepts a port only in a URI, and an IPv6 address without brackets only outside of one.
    fn argument(&self) -> String {
        let has_port_or_brackets = self.0.matches(':').count() == 1 || self.0.contains('[');
        if has_port_or_brackets { format!("ssh://{self}") } else { self.0.clone() }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A running command, whose standard output and input are a byte stream. Dropping it kills the command.
#[derive(Debug)]
pub struct Process {
    child: Child,
    stream: Join<ChildStdout, ChildStdin>,
}

impl Process {
    /// Starts a command with pipes for its standard streams.
    pub fn start(command: Command) -> io::Result<Process> {
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))?;
        let (output, input) = child.stdout.take().zip(child.stdin.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Process { child, stream: tokio::io::join(output, input) })
    }

    /// Returns the last lines of the command's standard error, once it has exited. Can be called only once.
    pub(crate) fn errors(&mut self) -> impl Future<Output = String> + use<> {
        let stream = self.child.stderr.take();
        async move {
            let Some(stream) = stream else { return String::new() };
            let errors = read_text(stream).await;
            let lines = Vec::from_iter(errors.lines().map(str::trim).filter(|line| !line.is_empty()));
            lines[lines.len().saturating_sub(6)..].join(" ").replace(char::is_control, " ")
        }
    }

    /// Closes the input, waits for the command to exit, and returns the rest of its output.
    ///
    /// Fails with the last lines of its standard error.
    pub async fn finish(mut self) -> io::Result<String> {
        let errors = self.errors();
        let (output, input) = self.stream.into_inner();
        drop(input);
        let (output, errors) = tokio::join!(read_text(output), errors);
        match self.child.wait().await? {
            status if status.success() => Ok(output),
            status => Err(io::Error::other(if errors.is_empty() { status.to_string() } else { errors })),
        }
    }
}

async fn read_text(stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    stream.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await.ok();
    String::from_utf8_lossy(&bytes).into_owned()
}

macro_rules! delegate {
    ($($method:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $method(
            mut self: std::pin::Pin<&mut Self>,
            context: &mut std::task::Context<'_>,
            $($name: $type),*
        ) -> std::task::Poll<io::Result<$result>> {
            std::pin::Pin::new(&mut self.stream).$method(context, $($name),*)
        }
    )*};
}

impl AsyncRead for Process {
    delegate! { poll_read(buffer: &mut tokio::io::ReadBuf<'_>) -> (); }
}

impl tokio::io::AsyncWrite for Process {
    delegate! { poll_write(bytes: &[u8]) -> usize; poll_flush() -> (); poll_shutdown() -> (); }
}

/// The control socket of another machine, reached through a command that connects to it.
#[derive(Clone)]
pub struct Tunnel {
    /// The machine, for messages.
    pub destination: Destination,
    /// Starts the command. It is called again for each reconnection.
    pub start: Arc<dyn Fn() -> futures_util::future::BoxFuture<'static, io::Result<Process>> + Send + Sync>,
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.destination, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_is_never_an_option_or_shell_text() {
        for (text, argument) in [
            ("web", "web"),
            ("root@a.example", "root@a.example"),
            ("ssh://me@a:2222", "ssh://me@a:2222"),
            ("me@fd00::1", "me@fd00::1"),
            ("[fd00::1]:22", "ssh://[fd00::1]:22"),
        ] {
            assert_eq!(text.parse::<Destination>().unwrap().argument(), argument);
        }
        for text in ["", "root@", "@a", "-oProxyCommand=x", "me@-a", "a b", "a;b", "$(a)", "a/b", ":22"] {
            assert_eq!(text.parse::<Destination>().unwrap_err().code, ErrorCode::Usage, "{text}");
        }
    }
}
