//! Answers `Console` calls.

use std::sync::Arc;

use blixard_rpc::Streaming;
use futures_util::stream;
use tokio::task::AbortHandle;

use crate::vm::{
    api::{ConsoleRequest, ConsoleResponse},
    backend::Console,
};

/// Returns the output of a console, and sends the input of the caller to it.
pub(crate) fn of(
    console: Arc<Console>,
    first: ConsoleRequest,
    mut input: Streaming<ConsoleRequest>,
) -> Streaming<ConsoleResponse> {
    let typed = Arc::clone(&console);
    let typing = tokio::spawn(async move {
        let mut next = Some(Ok(first));
        // A caller that ends its input can continue to read.
        while let Some(Ok(request)) = next {
            if !request.data.is_empty() && typed.send(request.data).await.is_err() {
                return;
            }
            next = input.next().await;
        }
    });
    let reading = (console, 0, Aborted(typing.abort_handle()));
    Streaming::new(stream::unfold(
        reading,
        |(console, from, typing)| async move {
            let (data, lost_bytes) = console.read(from, READ_BYTES).await?;
            let from = from + lost_bytes + data.len() as u64;
            let response = ConsoleResponse { data, lost_bytes };
            Some((Ok(response), (console, from, typing)))
        },
    ))
    .until_shutdown()
}

/// Aborts a task when dropped.
struct Aborted(AbortHandle);

impl Drop for Aborted {
    fn drop(&mut self) {
        self.0.abort();
    }
}

const READ_BYTES: usize = 16 * 1024;
