//! Simulates a log on disk: writes become durable after a delay, and a power failure before then loses them.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_consensus::{
    Completion, LogEntry, LogState, LogStorage, LogUsage, LogWrite, MemoryLog, Randomness, ReserveOutcome, Vote,
    WriteKind,
};
use tokio::sync::Notify;

use super::SeededRandomness;

/// A log on a simulated disk. A submitted write is readable immediately, and is durable at the end of the first sync
/// that started after it. [`VolatileLog::sync`] makes many writes durable at a time, in submission order.
pub struct VolatileLog {
    inner: Mutex<Inner>,
    submitted: Notify,
    space: Arc<Notify>,
    randomness: SeededRandomness,
}

struct Inner {
    written: MemoryLog,
    durable: MemoryLog,
    /// Writes that are in `written` and not yet in `durable`.
    queue: VecDeque<(LogWrite, Completion)>,
    is_on: bool,
    /// Whether writes are acknowledged before they are durable.
    acknowledges_early: bool,
    /// Votes that name an elected leader, since [`VolatileLog::take_elected`] was last called.
    elected: Vec<Vote>,
    sync_duration: Range<Duration>,
    syncs: u64,
}

fn copy(write: LogWrite, to: &MemoryLog) -> io::Result<()> {
    let result = Arc::new(Mutex::new(Ok(())));
    let sink = result.clone();
    // An in-memory log calls the completion before `submit` returns.
    to.submit(write, Box::new(move |done| *sink.lock().unwrap_or_else(PoisonError::into_inner) = done));
    let mut result = result.lock().unwrap_or_else(PoisonError::into_inner);
    std::mem::replace(&mut *result, Ok(()))
}

/// Returns a new log with the whole content of another one.
pub(super) fn duplicate(log: &MemoryLog) -> io::Result<MemoryLog> {
    let new = MemoryLog::default();
    let state = log.state();
    if let Some(purged) = state.purged {
        copy(LogWrite::Purge(purged), &new)?;
    }
    copy(LogWrite::Append(log.read(0..u64::MAX, u64::MAX)?), &new)?;
    if let Some(vote) = state.vote {
        copy(LogWrite::Vote(vote), &new)?;
    }
    copy(LogWrite::Committed(state.committed), &new)?;
    Ok(new)
}

impl VolatileLog {
    /// Creates an empty log whose syncs take this long.
    pub fn new(seed: u64, sync_duration: Range<Duration>) -> Self {
        let (written, durable) = (MemoryLog::default(), MemoryLog::default());
        let inner = Inner {
            written,
            durable,
            queue: VecDeque::new(),
            is_on: true,
            acknowledges_early: false,
            elected: Vec::new(),
            sync_duration,
            syncs: 0,
        };
        VolatileLog {
            inner: Mutex::new(inner),
            submitted: Notify::new(),
            space: Arc::default(),
            randomness: SeededRandomness::new(seed),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets how long syncs take from now on.
    pub fn set_sync(&self, takes: Range<Duration>) {
        self.lock().sync_duration = takes;
    }

    /// Acknowledges every later write before it is durable, to check that a simulation detects lost writes.
    pub fn acknowledge_early(&self) {
        self.lock().acknowledges_early = true;
    }

    /// Returns the votes that named an elected leader to this node since the last call.
    pub fn take_elected(&self) -> Vec<Vote> {
        std::mem::take(&mut self.lock().elected)
    }

    /// Runs the disk, which makes submitted writes durable. Exactly one such future must run while the power is on. It
    /// never completes.
    pub async fn sync(&self) {
        loop {
            let mut submitted = std::pin::pin!(self.submitted.notified());
            submitted.as_mut().enable();
            let (count, takes) = {
                let inner = self.lock();
                (inner.queue.len(), inner.sync_duration.clone())
            };
            if count == 0 {
                submitted.await;
                continue;
            }
            let width = u64::try_from(takes.end.saturating_sub(takes.start).as_micros()).unwrap_or(u64::MAX);
            let extra = Duration::from_micros(self.randomness.next_u64() % width.saturating_add(1));
            tokio::time::sleep(takes.start + extra).await;
            for acknowledge in self.make_durable(count) {
                acknowledge();
            }
        }
    }

    /// Makes the first `count` writes durable. Returns the calls that acknowledge them.
    fn make_durable(&self, count: usize) -> Vec<Box<dyn FnOnce() + Send>> {
        let mut inner = self.lock();
        inner.syncs += 1;
        let count = count.min(inner.queue.len());
        let writes: Vec<_> = inner.queue.drain(..count).collect();
        let store = |(write, done): (LogWrite, Completion)| {
            let result = copy(write, &inner.durable);
            let acknowledge: Box<dyn FnOnce() + Send> = Box::new(move || done(result));
            acknowledge
        };
        writes.into_iter().map(store).collect()
    }

    /// Simulates a power failure. The first `share` thousandths of the unsynced writes still become durable, but none
    /// is acknowledged. Later writes fail.
    pub fn power_off(&self, share: u64) {
        let queue = {
            let mut inner = self.lock();
            inner.is_on = false;
            std::mem::take(&mut inner.queue)
        };
        let kept = queue.len() * usize::try_from(share).unwrap_or(0) / 1000;
        for (write, _not_acknowledged) in queue.into_iter().take(kept) {
            // An in-memory log fails only if a test makes it fail.
            let _ = copy(write, &self.lock().durable);
        }
    }

    /// Returns a powered-off copy of this log with its durable writes.
    ///
    /// # Errors
    /// Those of an in-memory log, which fails only if a test makes it fail.
    pub fn image(&self, seed: u64) -> io::Result<VolatileLog> {
        let inner = self.lock();
        let image = VolatileLog::new(seed, inner.sync_duration.clone());
        image.lock().durable = duplicate(&inner.durable)?;
        image.power_off(0);
        Ok(image)
    }

    /// Restores the power. The log then contains only the durable writes.
    ///
    /// # Errors
    /// Those of an in-memory log, which fails only if a test makes it fail.
    pub fn power_on(&self) -> io::Result<()> {
        let mut inner = self.lock();
        inner.written = duplicate(&inner.durable)?;
        inner.queue.clear();
        inner.is_on = true;
        Ok(())
    }
}

impl LogStorage for VolatileLog {
    fn state(&self) -> LogState {
        self.lock().written.state()
    }

    fn read(&self, range: Range<u64>, max_bytes: u64) -> io::Result<Vec<LogEntry>> {
        self.lock().written.read(range, max_bytes)
    }

    fn submit(&self, write: LogWrite, done: Completion) {
        let mut inner = self.lock();
        if !inner.is_on {
            drop(inner);
            return done(Err(io::Error::other("the power is off")));
        }
        if let Err(error) = copy(write.clone(), &inner.written) {
            drop(inner);
            return done(Err(error));
        }
        if let LogWrite::Vote(vote) = &write {
            inner.elected.extend(Some(*vote).filter(|vote| vote.committed));
        }
        if inner.acknowledges_early {
            let acknowledged: Completion = Box::new(|_result| {});
            inner.queue.push_back((write, acknowledged));
            drop(inner);
            done(Ok(()));
        } else {
            inner.queue.push_back((write, done));
            drop(inner);
        }
        self.submitted.notify_one();
    }

    fn reserve(&self, _bytes: u64, _demand: WriteKind) -> ReserveOutcome {
        ReserveOutcome::Granted
    }

    fn release(&self, _bytes: u64) {}

    fn failure(&self) -> Option<String> {
        (!self.lock().is_on).then(|| "the power is off".to_owned())
    }

    fn space_changed(&self) -> Arc<Notify> {
        self.space.clone()
    }

    fn usage(&self) -> LogUsage {
        let inner = self.lock();
        LogUsage { syncs: inner.syncs, ..inner.written.usage() }
    }

    fn close(&self) {}

    fn blocks(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
