//! Lends out a stream so that its owner can revoke it at any time, even while the borrower holds it.
//!
//! Raft's request stream holds a lock while it waits for the next request, and the next stream to the same node needs
//! that lock. The transport may keep the request stream long after the response stream has ended, so the owner must be
//! able to drop it. See `docs/adr/0010-streams-are-taken-back.md`.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use futures_util::{Stream, StreamExt};

struct SharedStream<S> {
    stream: Option<S>,
    /// Wakes the borrower if it is waiting for an item.
    waker: Option<Waker>,
}

/// The owner's side. Dropping it drops the stream, and the borrower's side ends.
pub(crate) struct RevokeGuard<S>(Arc<Mutex<SharedStream<S>>>);

/// The borrower's side.
pub(crate) struct RevocableStream<S>(Arc<Mutex<SharedStream<S>>>);

/// Lends a stream.
pub(crate) fn lend<S>(stream: S) -> (RevokeGuard<S>, RevocableStream<S>) {
    let slot = Arc::new(Mutex::new(SharedStream { stream: Some(stream), waker: None }));
    (RevokeGuard(slot.clone()), RevocableStream(slot))
}

fn lock<S>(slot: &Mutex<SharedStream<S>>) -> MutexGuard<'_, SharedStream<S>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S> Drop for RevokeGuard<S> {
    fn drop(&mut self) {
        let mut slot = lock(&self.0);
        let stream = slot.stream.take();
        let waker = slot.waker.take();
        drop(slot);
        drop(stream);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<S: Stream + Unpin> Stream for RevocableStream<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut slot = lock(&self.0);
        let Some(stream) = &mut slot.stream else { return Poll::Ready(None) };
        let next = stream.poll_next_unpin(context);
        slot.waker = next.is_pending().then(|| context.waker().clone());
        // Raft's stream panics if it is polled after it has ended.
        if matches!(next, Poll::Ready(None)) {
            slot.stream = None;
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use tokio::sync::Mutex;

    use super::*;

    /// Returns a stream that takes the lock and then waits forever.
    fn waker(lock: Arc<Mutex<()>>) -> Pin<Box<dyn Stream<Item = u8> + Send>> {
        Box::pin(stream::once(async move {
            let _held = lock.lock().await;
            std::future::pending().await
        }))
    }

    #[tokio::test]
    async fn a_revoked_stream_is_dropped_immediately_and_ends_for_the_borrower() {
        let held = Arc::new(Mutex::new(()));
        let (lender, mut lent) = lend(waker(held.clone()));
        let mut next = manual_poll(&mut lent);
        assert!(next.poll().is_pending());
        assert!(held.try_lock().is_err(), "the stream holds it while it waits");
        drop(lender);
        assert!(held.try_lock().is_ok(), "taken back, with the borrower still there");
        assert!(next.is_woken(), "the borrower is told");
        assert_eq!(next.poll(), Poll::Ready(None));
    }

    #[tokio::test]
    async fn the_borrower_gets_the_items_of_the_stream() {
        let (_lender, lent) = lend(stream::iter([1, 2, 3]));
        assert_eq!(lent.collect::<Vec<_>>().await, [1, 2, 3]);
    }

    struct Woken(std::sync::atomic::AtomicBool);

    impl std::task::Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Polls a stream without a runtime, and records whether it was woken.
    struct ManualPoll<'a, S> {
        stream: &'a mut S,
        woken: Arc<Woken>,
    }

    fn manual_poll<S: Stream + Unpin>(stream: &mut S) -> ManualPoll<'_, S> {
        ManualPoll { stream, woken: Arc::new(Woken(false.into())) }
    }

    impl<S: Stream + Unpin> ManualPoll<'_, S> {
        fn poll(&mut self) -> Poll<Option<S::Item>> {
            let waker = Waker::from(self.woken.clone());
            self.stream.poll_next_unpin(&mut Context::from_waker(&waker))
        }

        fn is_woken(&self) -> bool {
            self.woken.0.load(std::sync::atomic::Ordering::Relaxed)
        }
    }

    #[tokio::test]
    async fn a_stream_is_not_polled_after_its_end() {
        let (_lender, mut lent) = lend(Box::pin(stream::unfold((), |()| async { None::<(u8, ())> })));
        assert_eq!((lent.next().await, lent.next().await), (None, None));
    }
}
