//! Callers that await each response before the next call. Each caller is a task. Large transfers use the same callers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::task::JoinSet;

use super::{Client, Stack};
use crate::{
    Outcome,
    driver::{Clock, Sample, Turn},
    messages::data,
};

/// Content of requests and responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    /// This number of bytes, which the handler returns at once.
    Bytes(usize),
    /// The message of [`crate::messages::machine`], whose handler waits once.
    Nested,
    /// The same message as a plain type of serde.
    Serde,
    /// A small echo on the task of the connection.
    Inline,
    /// A handler that computes for this number of microseconds.
    Compute(u64),
}

impl Payload {
    /// Makes a call, and checks its response.
    pub(super) async fn call(self, client: Arc<impl Client>) -> Outcome<()> {
        let is_right = match self {
            Self::Nested => return client.start().await,
            Self::Serde => return client.start_with_serde().await,
            Self::Bytes(bytes) => client.echo(data::payload(bytes)).await? == data::all()[..bytes],
            Self::Inline => {
                client.echo_inline(data::item()).await? == data::all()[..data::SMALL_BYTES]
            }
            Self::Compute(micros) => client.compute(micros).await? == micros,
        };
        if !is_right {
            return Err("the response has other bytes".into());
        }
        Ok(())
    }
}

/// Prepares echo calls with the given payload, number of connections and number of callers per connection.
pub(crate) async fn prepare<S: Stack>(
    stack: S,
    payload: Payload,
    connections: usize,
    callers: usize,
) -> Outcome<Turn> {
    let mut clients = Vec::new();
    for _ in 0..connections {
        clients.push(Arc::new(stack.connect().await?));
    }
    // The order alternates between the connections, so that their callers start evenly.
    let clients: Vec<_> = clients
        .iter()
        .cycle()
        .take(connections * callers)
        .cloned()
        .collect();
    let stack = Arc::new(stack);
    Ok(Box::new(move |time| {
        let (stack, clients) = (Arc::clone(&stack), clients.clone());
        Box::pin(async move {
            let sample = drive(clients, move |it| payload.call(it), 1.0, time).await;
            drop(stack);
            sample
        })
    }))
}

/// Runs one task per client that calls until `time` has passed. Each call counts as `units`.
pub(crate) async fn drive<C, F, Fut>(
    clients: Vec<C>,
    call: F,
    units: f64,
    time: Duration,
) -> Outcome<Sample>
where
    C: Clone + Send + 'static,
    F: Fn(C) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Outcome<()>> + Send,
{
    let mut callers = JoinSet::new();
    let (clock, end) = (Clock::start(), Instant::now() + time);
    for client in clients {
        let call = call.clone();
        callers.spawn(async move {
            let mut times = Vec::with_capacity(1024);
            let mut begin = Instant::now();
            // The clock is read once per call: the end of a call is the start of the next.
            while begin < end {
                call(client.clone()).await?;
                let now = Instant::now();
                times.push(now - begin);
                begin = now;
            }
            Outcome::Ok(times)
        });
    }
    let mut times = Vec::new();
    while let Some(caller) = callers.join_next().await {
        times.append(&mut caller??);
    }
    #[expect(clippy::cast_precision_loss, reason = "far below 2^52 calls")]
    let sample = clock.stop(times.len() as f64 * units);
    Ok(sample.times(times))
}
