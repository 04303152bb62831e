//! Memory usage of idle connections, without the kernel's memory for sockets.

use std::{process, sync::Arc, time::Duration};

use super::{Client, Stack};
use crate::{
    driver::{Clock, Turn, usage},
    messages::data,
};

/// Number of connections.
const COUNT: u32 = 1000;
/// Waiting time before the measurement, in which data is acknowledged and buffers are released.
const LEFT: Duration = Duration::from_secs(1);

pub(crate) fn prepare<S: Stack>(stack: S) -> Turn {
    let stack = Arc::new(stack);
    Box::new(move |_| {
        let stack = Arc::clone(&stack);
        Box::pin(async move {
            let resident_bytes = || usage::memory_bytes(process::id(), "VmRSS");
            // The first connection initializes shared data.
            let first = stack.connect().await?;
            first.echo(data::item()).await?;
            let before = resident_bytes()?;
            let (clock, mut clients) = (Clock::start(), Vec::new());
            for _ in 0..COUNT {
                let client = stack.connect().await?;
                client.echo(data::item()).await?;
                clients.push(client);
            }
            let mut sample = clock.stop(COUNT.into());
            tokio::time::sleep(LEFT).await;
            sample.idle_bytes = Some((resident_bytes()? - before) / f64::from(COUNT));
            // Checks that the connections are still open.
            for client in &clients {
                client.echo(data::item()).await?;
            }
            Ok(sample)
        })
    })
}
