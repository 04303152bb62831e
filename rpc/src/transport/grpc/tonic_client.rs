//! [`LikeTonic`]: gives the calls of a tonic client the behaviour of tonic's channel.
//!
//! That channel sends the requests in a task of its own. Once the response has begun, they continue until
//! they end or the server stops reading, whatever happens to the response.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::SetOnce;

use crate::call::{Amount, Part};
use crate::{
    call::{Body, BodyStream, Compression, Request, Response},
    dispatch::{Channel, Dispatch},
    platform::{Handle, Instant, sleep_until},
    status::Result,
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
        request.state.rare_mut().keeps_sending = true;
        // The call comes from a client of this program, unless another server has named its caller.
        if request.peer == crate::call::Peer::Unknown {
            request.state.arrival = None;
        }
        if !request.body.is_stream() {
            return self.inner.dispatch(request).await;
        }
        let ended = Arc::default();
        request.body = Body::stream(Half {
            body: request.body,
            role: Role::Requests(Arc::clone(&ended)),
        });
        let mut response = self.inner.dispatch(request).await?;
        if response.body.is_stream() {
            response.body = Body::stream(Half {
                body: response.body,
                role: Role::Responses(ended, Handle::current()),
            });
        }
        Ok(response)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

struct Half {
    body: Body,
    role: Role,
}

/// Both halves share the time at which the requests have ended.
enum Role {
    Requests(Arc<SetOnce<Instant>>),
    Responses(Arc<SetOnce<Instant>>, Handle),
}

impl BodyStream for Half {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        self.body.poll_part(cx, amount)
    }
}

impl Drop for Half {
    fn drop(&mut self) {
        if let Role::Requests(ended) = &self.role {
            let _ = ended.set(Instant::now());
        } else if let Role::Responses(ended, runtime) = &self.role {
            let (ended, mut body) = (
                Arc::clone(ended),
                mem::replace(&mut self.body, Body::empty()),
            );
            runtime.spawn(async move {
                let discard = async {
                    while let Some(Ok(_)) = body.next().await {
                        tokio::task::consume_budget().await;
                    }
                };
                let sent = async {
                    sleep_until(*ended.wait().await + LINGER).await;
                };
                select! {
                    () = discard => {}
                    () = sent => {}
                }
            });
        }
    }
}

/// Time for the last requests to arrive before the call is cancelled. On iroh, the cancellation could overtake them.
const LINGER: Duration = Duration::from_secs(1);
