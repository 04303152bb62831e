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

use bytes::Bytes;
use tokio::sync::SetOnce;

use crate::{
    call::{Batch, Body, BodyStream, Compression, KeepsSending, Request, Response},
    dispatch::{Channel, Dispatch},
    metadata::Metadata,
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
        request.set_extension(KeepsSending);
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
    fn poll_message(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.body.poll_next(cx)
    }

    fn poll_batch(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.body.poll_batch(cx)
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        self.body.take_trailers()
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
