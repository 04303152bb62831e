//! Opens a subscription again after its server has restarted.

use std::time::Duration;

use futures_util::stream;

use super::Streaming;
use crate::{
    call::failure::CallError,
    message::{Code, Result, Status},
    platform::{Backoff, Instant, sleep},
};

impl<T: Send + 'static, E: CallError> Streaming<T, E> {
    /// Creates a subscription that outlives its connections.
    ///
    /// `open` makes the call from a position, first from `start`. `after` returns the position that
    /// follows an item. If the call or its stream fails with `UNAVAILABLE`, it is opened again from
    /// the last position, with a back-off of up to two seconds and without a limit. Any other error
    /// ends the subscription, and so does the regular end of the stream.
    ///
    /// The [guide](crate::guide::streams) has an example.
    pub fn resume<P, F, Refused>(
        start: P,
        open: impl FnOnce(P) -> F + Clone + Send + 'static,
        after: impl FnMut(&T) -> P + Send + 'static,
    ) -> Self
    where
        P: Clone + Send + 'static,
        F: Future<Output = Result<Self, Refused>> + Send + 'static,
        Refused: CallError,
    {
        let state = (start, after, open, None::<Self>);
        Self::new(stream::try_unfold(state, |state| async move {
            let (position, mut after, open, mut current) = state;
            let mut attempts = Attempts::default();
            loop {
                attempts.begin();
                let opened = match current.take() {
                    Some(items) => Ok(items),
                    None => open.clone()(position.clone()).await.map_err(Into::into),
                };
                let status: Status = match opened {
                    Ok(mut items) => match items.next().await {
                        Some(Ok(item)) => {
                            let position = after(&item);
                            return Ok(Some((item, (position, after, open, Some(items)))));
                        }
                        Some(Err(error)) => error.into(),
                        None => return Ok(None),
                    },
                    Err(status) => status,
                };
                attempts.wait_after(status).await?;
            }
        }))
    }
}

/// The back-off between the calls of a stream that outlives its connections.
#[derive(Default)]
pub(super) struct Attempts {
    failures: u32,
    began: Option<Instant>,
}

impl Attempts {
    pub(super) fn begin(&mut self) {
        self.began = Some(Instant::now());
    }

    /// Waits for the next attempt, or returns a status that ends the stream.
    pub(super) async fn wait_after(&mut self, status: Status) -> Result<()> {
        if status.code() != Code::Unavailable {
            return Err(status);
        }
        tracing::debug!(%status, "a stream is opened again");
        self.failures = self.failures.saturating_add(1);
        let lasted = self.began.map(|began| began.elapsed()).unwrap_or_default();
        sleep(BACKOFF.jittered(self.failures).saturating_sub(lasted)).await;
        Ok(())
    }
}

const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(2),
};
