//! [`Caller`]: the call of a row on a stack, and the turns that repeat it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Outcome,
    driver::{Clock, Sample, Turn},
};

/// Makes one call of a case, and checks its response.
pub(crate) type Caller = Arc<dyn Fn() -> BoxFuture<'static, Outcome<()>> + Send + Sync>;

/// Creates a caller that passes a copy of `client` to `call`.
pub(crate) fn caller<C, F>(client: C, call: impl Fn(C) -> F + Send + Sync + 'static) -> Caller
where
    C: Clone + Send + Sync + 'static,
    F: Future<Output = Outcome<()>> + Send + 'static,
{
    Arc::new(move || Box::pin(call(client.clone())))
}

/// Creates a caller that sends `message`, and expects it as the response.
pub(crate) fn echo<C, M, F>(client: C, message: M, call: fn(C, M) -> F) -> Caller
where
    C: Clone + Send + Sync + 'static,
    M: Clone + PartialEq + Send + Sync + 'static,
    F: Future<Output = Outcome<M>> + Send + 'static,
{
    caller(
        (client, Arc::new(message)),
        move |(client, message)| async move {
            expect(call(client, M::clone(&message)).await? == *message)
        },
    )
}

pub(crate) fn expect(is_right: bool) -> Outcome<()> {
    Ok(is_right.then_some(()).ok_or("the response is wrong")?)
}

/// Creates turns that keep `in_flight` calls running.
pub(crate) fn turn(caller: Caller, in_flight: usize) -> Turn {
    Box::new(move |time| Box::pin(keep_calling(Arc::clone(&caller), in_flight, time)))
}

async fn keep_calling(caller: Caller, in_flight: usize, time: Duration) -> Outcome<Sample> {
    let (clock, end, mut tasks) = (Clock::start(), Instant::now() + time, JoinSet::new());
    for _ in 0..in_flight {
        let call = Arc::clone(&caller);
        tasks.spawn(async move {
            let mut calls = 0_u32;
            while calls == 0 || Instant::now() < end {
                call().await?;
                calls += 1;
            }
            Outcome::Ok(calls)
        });
    }
    let calls = tasks.join_all().await.into_iter().sum::<Outcome<u32>>()?;
    // Acknowledgements and closing connections belong to this turn.
    sleep(time / 20).await;
    Ok(clock.stop(calls.into()))
}
