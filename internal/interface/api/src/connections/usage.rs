//! Decides how long a network connection stays open, based on the calls that the authorizer reports for it.
//!
//! - Until a caller is authenticated, the connection stays open for only a few seconds, and allows few concurrent
//!   calls.
//! - After that, it stays open while authenticated calls are running, and for a few minutes afterward.
//! - If no authenticated call is running, an anonymous call resets the connection to unauthenticated. This happens
//!   after a revocation.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_types::UserError;
use tokio::time::Instant;

use crate::connections::permits::{ConnectionPermit, Holder};
use crate::limits::over_limit;

/// The factor by which a running anonymous call extends the timeout, because a join waits for a quorum.
const ANONYMOUS_CALL_TIMEOUT_FACTOR: u32 = 4;

/// How long a connection stays open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// The timeout until a caller is authenticated.
    pub(crate) unauthenticated: Duration,
    /// The timeout after the last authenticated call.
    pub(crate) idle: Duration,
}

/// Tracks the calls on one connection. Shared by the connection's stream and the authorizer.
pub(crate) struct ConnectionUsage {
    permit: ConnectionPermit,
    timeouts: Timeouts,
    state: Mutex<State>,
}

#[derive(Debug, Clone, Copy)]
struct State {
    /// When the connection was opened or last became unauthenticated.
    unauthenticated_since: Instant,
    is_authenticated: bool,
    /// The number of running authenticated calls.
    calls: usize,
    /// The number of running anonymous calls.
    anonymous_calls: usize,
    /// When the last authenticated call finished.
    idle_since: Instant,
}

impl ConnectionUsage {
    pub(crate) fn new(permit: ConnectionPermit, timeouts: Timeouts) -> ConnectionUsage {
        let unauthenticated_since = Instant::now();
        let state = State {
            unauthenticated_since,
            is_authenticated: false,
            calls: 0,
            anonymous_calls: 0,
            idle_since: unauthenticated_since,
        };
        ConnectionUsage { permit, timeouts, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn permit(&self) -> &ConnectionPermit {
        &self.permit
    }

    /// Counts a call until the result is dropped. `max_anonymous` limits the concurrent calls until a caller is
    /// authenticated.
    ///
    /// Errors: `request_too_large`.
    pub(crate) fn begin_call(
        self: &Arc<Self>,
        caller: Option<Holder>,
        max_anonymous: usize,
    ) -> Result<Call, UserError> {
        let mut state = self.state();
        let is_authenticated = caller.is_some();
        if let Some(caller) = caller {
            state.is_authenticated = true;
            state.calls += 1;
            self.permit.assign_to(caller);
        } else {
            if state.is_authenticated && state.calls == 0 {
                (state.is_authenticated, state.unauthenticated_since) = (false, Instant::now());
                self.permit.mark_borrowed();
            }
            if !state.is_authenticated && state.anonymous_calls >= max_anonymous {
                let text = format!("an unauthenticated connection allows at most {max_anonymous} concurrent calls");
                return Err(over_limit(text, max_anonymous, "calls"));
            }
            state.anonymous_calls += 1;
        }
        drop(state);
        Ok(Call { connection: self.clone(), is_authenticated })
    }

    /// Returns when to check again whether the connection is in use, or `None` if it must be closed.
    pub(crate) fn next_check(&self, now: Instant) -> Option<Instant> {
        self.state().next_check(self.timeouts, now)
    }
}

impl State {
    fn next_check(&self, timeouts: Timeouts, now: Instant) -> Option<Instant> {
        let at = match (self.is_authenticated, self.calls, self.anonymous_calls) {
            (true, 0, _) => self.idle_since + timeouts.idle,
            (true, _, _) => now + timeouts.idle,
            (false, _, 0) => self.unauthenticated_since + timeouts.unauthenticated,
            (false, _, _) => (self.unauthenticated_since + timeouts.unauthenticated * ANONYMOUS_CALL_TIMEOUT_FACTOR)
                .min(now + timeouts.unauthenticated),
        };
        (at > now).then_some(at)
    }
}

/// A running call on a connection.
pub(crate) struct Call {
    connection: Arc<ConnectionUsage>,
    is_authenticated: bool,
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut state = self.connection.state();
        if self.is_authenticated {
            state.calls = state.calls.saturating_sub(1);
            state.idle_since = Instant::now();
        } else {
            state.anonymous_calls = state.anonymous_calls.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::connections::permits::{ConnectionPermits, PermitLimits};

    const TIMEOUTS: Timeouts = Timeouts { unauthenticated: Duration::from_secs(15), idle: Duration::from_secs(300) };

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_kept_while_it_is_used() {
        let unauthenticated_since = Instant::now();
        let after = |seconds| unauthenticated_since + Duration::from_secs(seconds);
        let next = |is_authenticated, calls, now| {
            let (calls, anonymous_calls) = if is_authenticated { (calls, 0) } else { (0, calls) };
            State { unauthenticated_since, is_authenticated, calls, anonymous_calls, idle_since: after(100) }
                .next_check(TIMEOUTS, after(now))
        };
        assert_eq!(next(false, 0, 5), Some(after(15)));
        assert_eq!(next(false, 0, 15), None, "nobody was identified");
        assert_eq!(next(false, 1, 15), Some(after(30)), "a join is under way");
        assert_eq!(next(false, 1, 60), None, "no call of a stranger takes so long");
        assert_eq!(next(true, 1, 9_000), Some(after(9_300)), "a watch goes on");
        assert_eq!(next(true, 0, 200), Some(after(400)));
        assert_eq!(next(true, 0, 400), None, "nobody has called for five minutes");
    }
    #[tokio::test(start_paused = true)]
    async fn rejected_calls_do_not_keep_a_connection_open() {
        let permits =
            ConnectionPermits::new(PermitLimits { total: 2, uncertified: 2, per_address: 2, per_identity: 2 });
        let permit = permits.take(Holder::Address([192, 0, 2, 1].into()), &CancellationToken::new()).unwrap();
        let connection = Arc::new(ConnectionUsage::new(permit, TIMEOUTS));
        let call = |caller| connection.begin_call(caller, 1).map_err(|error| error.to_string()).unwrap();
        let eve = || Some(Holder::Operator("eve".into()));
        let watch = call(eve());
        drop(call(None));
        assert_eq!(connection.next_check(Instant::now()), Some(Instant::now() + TIMEOUTS.idle), "its watch goes on");
        drop(watch);
        // The token was revoked. The client calls every ten seconds, and each call is rejected.
        let revoked = Instant::now();
        while connection.next_check(Instant::now()).is_some() {
            drop(call(None));
            tokio::time::sleep(Duration::from_secs(10)).await;
            assert!(revoked.elapsed() < TIMEOUTS.idle);
        }
        assert_eq!(revoked.elapsed(), Duration::from_secs(20));
    }
}
