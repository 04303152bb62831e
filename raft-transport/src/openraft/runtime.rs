//! [`Runtime`]: runs the engine on tokio, or on a simulated host.

use std::{io, time::Duration};

use futures_util::FutureExt as _;
use openraft::{AsyncRuntime, impls::TokioRuntime, rt::deterministic_rng::DeterministicRng};

use crate::{platform, random::random};

/// Runtime of the engine. In a simulation, its tasks crash with their host, and the seed determines its timeouts.
///
/// [`Types`](super::Types) uses it. In `declare_raft_types!`, write `AsyncRuntime = Runtime`. Without the feature `testing`, this is another
/// name of openraft's `TokioRuntime`.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

type Seeded = DeterministicRng<TokioRuntime>;

impl AsyncRuntime for Runtime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: Send + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <Seeded as AsyncRuntime>::ThreadLocalRng;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future<Output: Send + 'static> + Send + 'static,
    {
        // The engine's futures are large, and each wrapper would copy them on the stack.
        platform::spawn(future.boxed())
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = io::Result<T>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        platform::spawn_blocking(work).map(|it| it.map_err(io::Error::other))
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        let seeded = Seeded::scope(platform::seeded().unwrap_or_else(random), async {
            Seeded::thread_rng()
        });
        seeded.now_or_never().expect("the future does not wait")
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
