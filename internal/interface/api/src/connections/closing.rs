//! Closes connections when their server stops, and when they are idle.
//!
//! The HTTP/2 library serves each connection in its own task, which outlives the server and would keep using daemon
//! components that have been replaced. An idle connection would also hold its permit (its slot in the connection
//! limit) forever, because HTTP/2 has no idle timeout.

use std::future::Future;
use std::sync::Arc;

use jaco_client::Closable;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::connections::usage::ConnectionUsage;

/// Wraps a connection so that it is aborted when `close_token` is canceled.
pub(crate) fn closed_by<S>(connection: S, close_token: &CancellationToken) -> Closable<S> {
    // A child token has its own lock, so connections do not contend for a shared one.
    Closable::new(connection, close_token.child_token())
}

/// Wraps a connection so that it is aborted when it loses its permit to a new connection, and closed when it is idle.
pub(crate) fn closed_when_idle<S>(connection: S, usage: Arc<ConnectionUsage>) -> Closable<S> {
    let mut next_check = Box::pin(tokio::time::sleep_until(Instant::now()));
    closed_by(connection, &usage.permit().close_token).with_idle_check(move |cx| {
        while next_check.as_mut().poll(cx).is_ready() {
            let Some(next) = usage.next_check(Instant::now()) else { return true };
            next_check.as_mut().reset(next);
        }
        false
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::connections::permits::{ConnectionPermits, Holder, PermitLimits};
    use crate::connections::usage::Timeouts;

    fn usage() -> Arc<ConnectionUsage> {
        let permits =
            ConnectionPermits::new(PermitLimits { total: 1, uncertified: 1, per_address: 1, per_identity: 1 });
        let permit = permits.take(Holder::Address([192, 0, 2, 1].into()), &CancellationToken::new()).unwrap();
        let timeouts = Timeouts { unauthenticated: Duration::from_secs(15), idle: Duration::from_secs(300) };
        Arc::new(ConnectionUsage::new(permit, timeouts))
    }

    /// Returns the seconds until the server reads EOF from the connection.
    async fn seconds_until_eof(stream: &mut Closable<tokio::io::DuplexStream>) -> u64 {
        let begin = Instant::now();
        assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0);
        begin.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_has_lost_its_permit_fails_every_read() {
        let (mut client, stream) = tokio::io::duplex(64);
        let usage = usage();
        let mut stream = closed_when_idle(stream, usage.clone());
        client.write_all(b"ping").await.unwrap();
        usage.permit().close_token.cancel();
        for _ in 0..2 {
            assert_eq!(stream.read(&mut [0; 4]).await.unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_calls_is_closed_even_if_bytes_arrive() {
        let (mut client, stream) = tokio::io::duplex(64);
        let mut stream = closed_when_idle(stream, usage());
        client.write_all(b"ping").await.unwrap();
        stream.read_exact(&mut [0; 4]).await.unwrap();
        assert_eq!(seconds_until_eof(&mut stream).await, 15);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_kept_for_a_while_after_the_last_call_of_an_operator() {
        let (_client, stream) = tokio::io::duplex(64);
        let usage = usage();
        let mut stream = closed_when_idle(stream, usage.clone());
        let call =
            usage.begin_call(Some(Holder::Operator("eve".into())), 0).map_err(|error| error.to_string()).unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(3600), seconds_until_eof(&mut stream)).await;
        assert!(ended.is_err(), "closed under a call after {ended:?} s");
        drop(call);
        assert_eq!(seconds_until_eof(&mut stream).await, 300);
    }
}
