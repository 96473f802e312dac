//! Plans a transaction from a view and proposes it, and replans if the state has changed in the meantime.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::time::Duration;

use jaco_types::UserError;

use crate::propose::ProposeError;
use crate::store::Store;
use crate::transaction::{Commit, RequestId, Transaction};
use crate::view::View;

/// The retry policy of [`update`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retry {
    /// The maximum number of proposals, at least 1. The default is 8.
    pub attempts: u32,
    /// The upper bound of the delay before the second attempt, which doubles with each further attempt. The default is
    /// 2 ms, about one commit.
    pub initial_delay: Duration,
    /// The upper bound of every delay. The default is 100 ms.
    pub max_delay: Duration,
    /// The seed for the random delays. Competing writers need different seeds, so that they do not collide again.
    pub seed: u64,
}

impl Retry {
    /// Returns the default policy with this seed, for the simulation, whose runs must be reproducible.
    pub fn seeded(seed: u64) -> Self {
        Retry { attempts: 8, initial_delay: Duration::from_millis(2), max_delay: Duration::from_millis(100), seed }
    }

    /// Returns a uniformly distributed delay between zero and the upper bound for this attempt (0 is the first
    /// attempt).
    fn delay(&self, attempt: u32) -> Duration {
        let bound = self.initial_delay.saturating_mul(1 << attempt.min(16)).min(self.max_delay);
        // 24 bits of the mixed seed, as a fraction of 1.
        let fraction = (mix(self.seed.wrapping_add(u64::from(attempt))) >> 40) as f64 / f64::from(1u32 << 24);
        bound.mul_f64(fraction)
    }
}

impl Default for Retry {
    /// Returns the default policy with a seed from the operating system.
    fn default() -> Self {
        Retry::seeded(RandomState::new().build_hasher().finish())
    }
}

/// The SplitMix64 finalizer (Steele, Lea, Flood 2014), which maps neighboring numbers to unrelated ones.
fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Why [`update`] wrote nothing, or does not know whether it did.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError<E> {
    /// The planning function returned an error.
    #[error(transparent)]
    Plan(E),
    /// The store rejected the transaction for a reason that a retry cannot fix, or a check failed in the last attempt.
    #[error("the change was not committed")]
    Propose(#[source] ProposeError),
}

impl<E: Into<UserError>> UpdateError<E> {
    /// Converts this into the user-facing error.
    pub fn into_user_error(self) -> UserError {
        match self {
            UpdateError::Plan(error) => error.into(),
            UpdateError::Propose(error) => error.user_error(),
        }
    }
}

/// Computes a transaction from a view, proposes it, and retries if a check fails.
///
/// The first view is linearizable, and each later one has reached the index at which the previous attempt was rejected.
/// `plan` therefore never bases an error, or `Ok(None)` for nothing to do, on a stale view. `plan` is called once per
/// attempt and must have no side effects. After the last attempt, the rejection itself is returned, with the code
/// `conflict`.
///
/// Cancel safe: nothing continues in the background, but an in-flight proposal may still commit.
pub async fn update<S, E, F>(store: &S, retry: Retry, mut plan: F) -> Result<Option<Commit>, UpdateError<E>>
where
    S: Store + ?Sized,
    F: FnMut(&View) -> Result<Option<Transaction>, E>,
{
    let mut view = store.linearizable_view().await.map_err(UpdateError::Propose)?;
    let mut attempt = 0;
    loop {
        let Some(transaction) = plan(&view).map_err(UpdateError::Plan)? else { return Ok(None) };
        let (failed, index) = match store.propose(transaction).await {
            Ok(commit) => return Ok(Some(commit)),
            Err(ProposeError::CheckFailed { failed, index }) => (failed, index),
            Err(error) => return Err(UpdateError::Propose(error)),
        };
        if attempt + 1 >= retry.attempts {
            return Err(UpdateError::Propose(ProposeError::CheckFailed { failed, index }));
        }
        tokio::time::sleep(retry.delay(attempt)).await;
        view = store.reached(index).await.map_err(UpdateError::Propose)?;
        attempt += 1;
    }
}

/// Like [`update`], for a client's request: a retry of a request that was committed plans nothing and succeeds. An empty
/// transaction is not proposed.
pub async fn update_once<S, F>(store: &S, request: Option<RequestId>, mut plan: F) -> Result<(), UserError>
where
    S: Store + ?Sized,
    F: FnMut(&View) -> Result<Transaction, UserError>,
{
    let plan_once = |view: &View| {
        if request.is_some_and(|request| view.commit_of(&request).is_some()) {
            return Ok(None);
        }
        let mut transaction = plan(view)?;
        if let Some(request) = request {
            transaction.request_id(request);
        }
        Ok(Some(transaction).filter(|transaction| !transaction.is_empty()))
    };
    update(store, Retry::default(), plan_once).await.map(drop).map_err(UpdateError::<UserError>::into_user_error)
}

/// Commits a control loop's decision, and returns whether it was applied.
///
/// A failed check is not an error. It means that a newer state has superseded the decision. On return, this node's view
/// has that state, so the loop's next pass does not make the same decision again.
pub async fn commit<S: Store + ?Sized>(store: &S, transaction: Transaction) -> Result<bool, ProposeError> {
    match store.propose(transaction).await {
        Ok(_) => Ok(true),
        Err(ProposeError::CheckFailed { index, .. }) => store.reached(index).await.map(|_view| false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests;
