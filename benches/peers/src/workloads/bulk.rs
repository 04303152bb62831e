//! Large messages on one connection.

use std::sync::Arc;

use super::{Client, Stack, echo::drive};
use crate::{
    Outcome,
    driver::Turn,
    messages::data::{self, LARGE_BYTES},
};

/// Direction of the messages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Way {
    Up,
    Down,
}

/// Prepares transfers of 1 MiB by `callers` tasks.
pub(crate) async fn prepare<S: Stack>(stack: S, way: Way, callers: usize) -> Outcome<Turn> {
    let client = stack.connect().await?;
    let payload = data::payload(LARGE_BYTES);
    let call = move |client: S::Client| {
        let payload = payload.clone();
        async move {
            let moved = match way {
                Way::Up => client.upload(payload).await?,
                Way::Down => client.download(LARGE_BYTES as u64).await?.len() as u64,
            };
            if moved == LARGE_BYTES as u64 {
                Ok(())
            } else {
                Err(format!("received only {moved} bytes").into())
            }
        }
    };
    let stack = Arc::new(stack);
    Ok(Box::new(move |time| {
        let (stack, call) = (Arc::clone(&stack), call.clone());
        let clients = vec![client.clone(); callers];
        Box::pin(async move {
            let sample = drive(clients, call, 1.0, time).await;
            drop(stack);
            sample
        })
    }))
}
