//! Defines the async runtimes that Raft can run on: tokio for the daemon, and a seeded one for simulations.
//!
//! The runtime is a type parameter of [`ReplicatedStore`](crate::ReplicatedStore). Other crates use the names from this
//! module, so they do not depend on openraft.

use std::cell::RefCell;
use std::convert::Infallible;
use std::fmt;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend};

use crate::options::Randomness;

/// The daemon's runtime: tokio, with the system's random numbers.
#[allow(deprecated)] // The suggested crate is not one of our dependencies, and this is the same type.
pub type TokioRuntime = openraft::TokioRuntime;

/// A runtime that Raft can run on.
pub trait Runtime: AsyncRuntime {
    /// Runs a future. If the runtime supports it, all random numbers that Raft uses in the future and its tasks come
    /// from this source.
    fn with_randomness<F>(_randomness: Arc<dyn Randomness>, future: F) -> impl Future<Output = F::Output> + Send
    where
        F: Future + Send,
    {
        future
    }
}

impl Runtime for TokioRuntime {}

/// The tokio runtime with random numbers from [`Options::randomness`](crate::Options::randomness), for simulations.
///
/// On a current-thread runtime with paused time, Raft's behavior then depends only on that source.
pub struct SeededRuntime(TokioRuntime);

tokio::task_local! {
    /// The source of random numbers for the tasks of one node.
    static SOURCE: Arc<dyn Randomness>;
}

impl Runtime for SeededRuntime {
    fn with_randomness<F>(randomness: Arc<dyn Randomness>, future: F) -> impl Future<Output = F::Output> + Send
    where
        F: Future + Send,
    {
        SOURCE.scope(randomness, future)
    }
}

impl fmt::Debug for SeededRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SeededRuntime")
    }
}

/// A random number generator that draws from the running task's source.
pub struct TaskRandomness(Arc<dyn Randomness>);

impl rand::TryRng for TaskRandomness {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.0.next_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.next_u64())
    }

    fn try_fill_bytes(&mut self, buffer: &mut [u8]) -> Result<(), Infallible> {
        for chunk in buffer.chunks_mut(8) {
            let bytes = self.0.next_u64().to_le_bytes();
            chunk.iter_mut().zip(bytes).for_each(|(to, from)| *to = from);
        }
        Ok(())
    }
}

/// The generator state outside of a node's tasks, with the same sequence on every thread. Raft uses random numbers only
/// within its tasks.
struct FallbackState(RefCell<u64>);

thread_local! {
    static FALLBACK_STATE: FallbackState = const { FallbackState(RefCell::new(0)) };
}

struct FallbackRandomness;

impl Randomness for FallbackRandomness {
    fn next_u64(&self) -> u64 {
        // SplitMix64 (Steele, Lea, Flood 2014).
        FALLBACK_STATE.with(|fallback| {
            let mut state = fallback.0.borrow_mut();
            *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ (mixed >> 31)
        })
    }
}

impl AsyncRuntime for SeededRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = TaskRandomness;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match SOURCE.try_with(Arc::clone) {
            Ok(source) => TokioRuntime::spawn(SOURCE.scope(source, future)),
            Err(_outside) => TokioRuntime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TaskRandomness(SOURCE.try_with(Arc::clone).unwrap_or_else(|_outside| Arc::new(FallbackRandomness)))
    }

    fn new(threads: usize) -> Self {
        SeededRuntime(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    /// Runs the work on this thread. On another thread, the order of events would depend on the machine.
    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        std::future::ready(Ok(work()))
    }
}

/// Runs blocking work on a separate thread, so that it does not stall the runtime. Nonblocking work runs inline.
pub(crate) async fn blocking<T: Send + 'static>(
    blocks: bool,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if !blocks {
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
