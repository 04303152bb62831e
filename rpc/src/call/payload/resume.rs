//! Opens a subscription again after its server has restarted.

use std::time::Duration;

use futures_util::stream;

use super::Streaming;
use crate::{
    backoff::Backoff,
    call::CallError,
    code::Code,
    platform::{Instant, sleep},
    status::{Result, Status},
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
            let mut failures = 0_u32;
            loop {
                let began = Instant::now();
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
                if status.code() != Code::Unavailable {
                    return Err(status.into());
                }
                tracing::debug!(%status, "a subscription is opened again");
                failures = failures.saturating_add(1);
                sleep(BACKOFF.jittered(failures).saturating_sub(began.elapsed())).await;
            }
        }))
    }
}

const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(2),
};
