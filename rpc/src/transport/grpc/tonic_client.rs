//! [`LikeTonic`]: gives the calls of a tonic client the behaviour of tonic's channel.
//!
//! That channel sends the requests in a task of its own. Once the response has begun, they continue until
//! they end or the server stops reading, whatever happens to the response.

use std::{mem::DropGuard, sync::Arc, time::Duration};

use tokio::sync::SetOnce;

use crate::{
    call::{Body, Channel, Compression, Dispatch, Request, Response},
    message::Result,
    platform::{Handle, Instant, sleep_until},
};

pub(super) struct LikeTonic {
    pub(super) inner: Channel,
}

impl Dispatch for LikeTonic {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        // With a new value, the responses are not compressed again within this process.
        request.compression = request.compression.map(|it| {
            let own = Compression::received(None, it.accepted.clone());
            it.requests.encoding().inspect(|it| own.choose(*it));
            Arc::new(own)
        });
        request.state.rare_mut().streams.keeps_sending = true;
        // The call comes from a client of this program, unless another server has named its caller.
        if request.peer == crate::call::Peer::Unknown {
            request.state.arrival = None;
        }
        if !request.body.is_stream() {
            return self.inner.dispatch(request).await;
        }
        // Both halves share the time at which the requests have ended.
        let ended = Arc::new(SetOnce::new());
        request
            .body
            .hold(DropGuard::new(Arc::clone(&ended), |ended| {
                _ = ended.set(Instant::now())
            }));
        let mut response = self.inner.dispatch(request).await?;
        if response.body.is_stream() {
            let runtime = Handle::current();
            let mut body = DropGuard::new(response.body, move |body| {
                runtime.spawn(discard_responses(body, ended));
            });
            response.body = Body::from_fn(move |cx, amount| body.poll_part(cx, amount));
        }
        Ok(response)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// Reads the responses that the caller has dropped, until the requests have had time to arrive.
async fn discard_responses(mut body: Body, requests_ended: Arc<SetOnce<Instant>>) {
    let discard = async {
        while let Some(Ok(_)) = body.next().await {
            tokio::task::consume_budget().await;
        }
    };
    let sent = async {
        sleep_until(*requests_ended.wait().await + LINGER).await;
    };
    select! {
        () = discard => {}
        () = sent => {}
    }
}

/// Time for the last requests to arrive before the call is cancelled. On iroh, the cancellation could overtake them.
const LINGER: Duration = Duration::from_secs(1);
