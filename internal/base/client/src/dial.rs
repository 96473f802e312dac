//! Opens a TLS connection to whichever server responds first, directly or through SSH.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use jaco_identity::{ConnectError, Connector, ExpectedNode, TlsStream, VerifyError};
use jaco_types::{ErrorCode, UserError};
use tokio::net::TcpStream;
use tokio_util::either::Either;

use crate::endpoint::{Remote, Server};
use crate::ssh::{Destination, Process};

/// If the TCP connection takes longer than this, the address is wrong or blocked.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before the next server is tried too, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// A login takes longer, and servers penalize clients that abandon many.
const SSH_ATTEMPT_DELAY: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: usize = 16;

type Stream = TlsStream<Either<TcpStream, Process>>;

/// Through SSH, the handshake includes the login, for which the user may have to type a passphrase.
pub(crate) fn handshake_timeout(remote: &Remote) -> Duration {
    Duration::from_secs(if remote.ssh.is_empty() { 5 } else { 60 })
}

pub(crate) struct Dialer {
    pub(crate) connector: Connector,
    pub(crate) remote: Remote,
}

impl Dialer {
    /// Names are verified for all credential types, since requests may contain secrets besides the token.
    pub(crate) async fn dial(&self) -> Result<Stream, UserError> {
        let Remote { servers, ssh, .. } = &self.remote;
        let mut attempts = Vec::new();
        if ssh.is_empty() {
            attempts.extend(servers.iter().map(|server| self.directly(server)).map(Either::Left));
        }
        for (index, (destination, server)) in pairs(ssh, servers).take(MAX_ATTEMPTS).enumerate() {
            attempts.push(Either::Right(self.through(destination, server, index == 0)));
        }
        let delay = if ssh.is_empty() { ATTEMPT_DELAY } else { SSH_ATTEMPT_DELAY };
        race(attempts, delay).await.map_err(|failures| combine(failures, servers))
    }

    async fn directly(&self, server: &Server) -> Result<Stream, UserError> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&server.address)).await;
        let timed_out = |_| unreachable(server, format!("connection timed out after {}s", CONNECT_TIMEOUT.as_secs()));
        let stream = stream.map_err(timed_out)?.map_err(|error| unreachable(server, error))?;
        stream.set_nodelay(true).map_err(|error| unreachable(server, error))?;
        let connected = self.connector.connect(Either::Left(stream), ExpectedNode::Named(server.name.clone())).await;
        connected.map_err(|error| handshake_error(server, &error).with("server", server))
    }

    /// Only one attempt may prompt, because several would share the terminal.
    async fn through(&self, destination: &Destination, server: &Server, may_prompt: bool) -> Result<Stream, UserError> {
        let mut options = vec!["-W", &server.address];
        options.extend((!may_prompt).then_some("-oBatchMode=yes"));
        let mut ssh = Process::start(destination.command(&options)).map_err(|error| unreachable(server, error))?;
        let errors = ssh.errors();
        match self.connector.connect(Either::Right(ssh), ExpectedNode::Named(server.name.clone())).await {
            Ok(stream) => Ok(stream),
            Err(error @ ConnectError::Io(_)) => Err(match errors.await.as_str() {
                "" => handshake_error(server, &error),
                reason => unreachable(server, format!("through {destination}: {reason}")),
            }),
            Err(error) => Err(handshake_error(server, &error).with("server", server)),
        }
    }
}

/// Pairs every SSH server with every node, so that consecutive attempts have neither in common. One machine is usually
/// both, and fails as both.
fn pairs<'a, A, B>(first: &'a [A], second: &'a [B]) -> impl Iterator<Item = (&'a A, &'a B)> {
    (0..second.len()).flat_map(move |offset| first.iter().zip(second.iter().cycle().skip(offset)))
}

/// Returns the first success. Each attempt starts when an earlier one fails, or `delay` after the previous start.
async fn race<T>(
    attempts: Vec<impl Future<Output = Result<T, UserError>>>,
    delay: Duration,
) -> Result<T, Vec<UserError>> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut failures = Vec::<UserError>::new();
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(delay, running.next()).await {
            Ok(Some(Ok(connection))) => {
                // The address may have been assigned to someone else, which the user should know.
                failures.iter().filter(|error| is_unexpected(error)).for_each(|error| tracing::warn!("{error}"));
                return Ok(connection);
            }
            Ok(Some(Err(error))) => failures.push(error),
            Ok(None) => return Err(failures),
            Err(_elapsed) => {}
        }
    }
}

fn is_unexpected(error: &UserError) -> bool {
    error.code == ErrorCode::CaFingerprintMismatch
}

fn combine(failures: Vec<UserError>, servers: &[Server]) -> UserError {
    if let Some(error) = failures.iter().find(|error| is_unexpected(error) || failures.len() == 1) {
        return error.clone();
    }
    // A few reasons are enough, and SSH servers times nodes would fill the screen.
    let reasons = Vec::from_iter(failures.into_iter().take(servers.len().max(3)).map(|error| error.message));
    UserError::new(ErrorCode::Unreachable, format!("cannot connect to any server: {}", reasons.join("; ")))
        .with("servers", Vec::from_iter(servers.iter().map(Server::to_string)).join(","))
}

fn unreachable(server: &Server, reason: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::Unreachable, format!("cannot connect to {server} ({reason})")).with("server", server)
}

/// Converts a TLS handshake failure to a user error. A node that has not joined a cluster closes connections
/// immediately.
pub(crate) fn handshake_error(server: &Server, error: &ConnectError) -> UserError {
    let inner = error.user_error();
    if let ConnectError::Rejected(VerifyError::NameMismatch { expected, found }) = error {
        let found = found.join(", ");
        let message = format!(
            "{server} presented a certificate for {found}, not {expected}; no secrets were sent. If this is the \
             right node, pass its name with --server-name, or add {expected} to public_names in its jacod.yaml"
        );
        return UserError { message, ..inner }.with("expected", expected).with("presented", found);
    }
    let message = match error {
        ConnectError::Io(_) => format!(
            "{server} closed the connection immediately: either that node has not joined a cluster yet (run `jaco \
             cluster status` on it to check), or this is not its API port (default 7000)"
        ),
        ConnectError::Protocol { .. } | ConnectError::Timeout { .. } => {
            format!("{server}: {}; check that this is jacod's API port (default 7000)", inner.message)
        }
        ConnectError::FingerprintMismatch { .. } | ConnectError::Rejected(_) => format!("{server}: {}", inner.message),
    };
    UserError { message, ..inner }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_dead_server_costs_one_delay_and_a_failed_one_nothing() {
        let attempt = async |(millis, result): (u64, Result<u8, ErrorCode>)| {
            sleep(Duration::from_millis(millis)).await;
            result.map_err(|code| UserError::new(code, ""))
        };
        let (dead, stranger) = ((5000, Err(ErrorCode::Unreachable)), (10, Err(ErrorCode::CaFingerprintMismatch)));
        for (attempts, expected, millis) in [
            (vec![dead, (10, Ok(2)), (10, Ok(3))], Ok(2), 260),
            (vec![stranger, (10, Ok(2))], Ok(2), 20),
            (vec![(300, Ok(1)), dead], Ok(1), 300),
            (vec![dead, dead, dead], Err(3), 5500),
        ] {
            let start = Instant::now();
            let result = race(attempts.into_iter().map(&attempt).collect(), ATTEMPT_DELAY).await;
            assert_eq!((result.map_err(|failures| failures.len()), start.elapsed().as_millis()), (expected, millis));
        }
    }

    #[test]
    fn every_ssh_server_is_paired_with_every_node_once() {
        let all = |first: &[char], second: &[char]| String::from_iter(pairs(first, second).flat_map(|(a, b)| [a, b]));
        assert_eq!(all(&['a', 'b'], &['1', '2']), "a1b2a2b1");
        assert_eq!(all(&['a'], &['1', '2', '3']), "a1a2a3");
        assert_eq!(all(&['a', 'b', 'c'], &['1']), "a1b1c1");
    }
}
