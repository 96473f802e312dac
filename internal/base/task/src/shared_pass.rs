//! Coalesces concurrent requests for the same idempotent work (a pass) into one run.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// Runs one pass at a time. Callers that arrive during a pass share the next one.
#[derive(Debug, Default)]
pub struct SharedPass {
    calls: AtomicU64,
    /// The call count when the last pass started, or 0 if that pass did not succeed.
    served_calls: Mutex<u64>,
}

impl SharedPass {
    /// Returns when a pass that started after this call has succeeded, or when `pass` itself has failed.
    pub async fn run<E>(&self, pass: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        let calls_before = self.calls.fetch_add(1, Ordering::SeqCst);
        let mut served_calls = self.served_calls.lock().await;
        if *served_calls > calls_before {
            return Ok(());
        }
        *served_calls = 0;
        let calls = self.calls.load(Ordering::SeqCst);
        pass.await?;
        *served_calls = calls;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;

    use super::*;

    /// Returns the results of five calls, four of which arrive during the first pass, and the number of passes.
    async fn five_calls(failing_pass: Option<u32>) -> (Vec<bool>, u32) {
        let (shared, passes) = (SharedPass::default(), Cell::new(0));
        let pass = async || {
            passes.set(passes.get() + 1);
            tokio::task::yield_now().await;
            if failing_pass == Some(passes.get()) { Err(()) } else { Ok(()) }
        };
        let results = join_all((0..5).map(|_| shared.run(pass()))).await;
        (results.iter().map(Result::is_ok).collect(), passes.get())
    }

    #[tokio::test]
    async fn calls_during_a_pass_share_the_next_one_that_succeeds() {
        assert_eq!(five_calls(None).await, (vec![true; 5], 2));
        assert_eq!(five_calls(Some(2)).await, (vec![true, false, true, true, true], 3));
    }
}
