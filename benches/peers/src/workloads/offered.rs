//! Calls at a fixed rate, however slowly they are answered.

use std::{sync::Arc, time::Duration};

use futures_util::future::{OptionFuture, try_join_all};
use tokio::time::interval;

use super::{Client, Payload, Stack};
use crate::{
    Outcome,
    driver::{Clock, Turn},
};

/// A kind of call, and its number in each second.
pub(crate) type Rate = (Payload, usize);

/// Only the calls of `measured` count.
pub(super) async fn prepare<S: Stack>(
    stack: S,
    measured: Rate,
    beside: Option<Rate>,
) -> Outcome<Turn> {
    let client = Arc::new(stack.connect().await?);
    Ok(Box::new(move |time| {
        let (_running, client) = (&stack, Arc::clone(&client));
        Box::pin(async move {
            let (clock, others) = (
                Clock::start(),
                OptionFuture::from(beside.map(|it| offer(&client, it, time))),
            );
            let (others, times) = tokio::join!(others, offer(&client, measured, time));
            let times = others.transpose().and(times)?;
            Ok(clock.stop(times.len() as f64).times(times))
        })
    }))
}

async fn offer(
    client: &Arc<impl Client>,
    (payload, rate): Rate,
    time: Duration,
) -> Outcome<Vec<Duration>> {
    let (mut ticks, mut calls) = (interval(Duration::from_millis(1)), Vec::new());
    for millis in 1..=time.as_millis() as usize {
        let began = ticks.tick().await;
        calls.resize_with(millis * rate / 1000, || {
            let call = payload.call(Arc::clone(client));
            tokio::spawn(async move { call.await.map(|()| began.elapsed()) })
        });
    }
    try_join_all(calls).await?.into_iter().collect()
}
