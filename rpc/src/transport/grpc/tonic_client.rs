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
use tokio::sync::watch;

use crate::{
    call::{Batch, Body, BodyStream, Compression, KeepsSending, Request, Response},
    dispatch::{Channel, Dispatch, as_inner},
    metadata::Metadata,
    platform::{Handle, sleep},
    status::Result,
};

pub(super) struct LikeTonic {
    pub(super) inner: Channel,
}

impl Dispatch for LikeTonic {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        // With a new value, the responses are not compressed again within this process.
        request.compression = request.compression.map(|it| {
            Arc::new(Compression::chosen(
                it.requests.encoding(),
                it.accepted.clone(),
            ))
        });
        request.set_extension(KeepsSending);
        if !request.body.is_stream() {
            return self.inner.dispatch(request).await;
        }
        let (requests, _open) = watch::channel(());
        request.body = Body::stream(Half {
            body: request.body,
            role: Role::Requests { _open },
        });
        let mut response = self.inner.dispatch(request).await?;
        if response.body.is_stream() {
            response.body = Body::stream(Half {
                body: response.body,
                role: Role::Responses(requests, Handle::current()),
            });
        }
        Ok(response)
    }

    as_inner!();
}

struct Half {
    body: Body,
    role: Role,
}

enum Role {
    Requests {
        _open: watch::Receiver<()>,
    },
    /// The channel closes with the requests.
    Responses(watch::Sender<()>, Handle),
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
        if let Role::Responses(requests, runtime) = &self.role
            && !requests.is_closed()
        {
            let (requests, mut body) = (
                requests.clone(),
                mem::replace(&mut self.body, Body::empty()),
            );
            runtime.spawn(async move {
                let discard = async {
                    while let Some(Ok(_)) = body.next().await {
                        tokio::task::consume_budget().await;
                    }
                };
                let sent = async {
                    requests.closed().await;
                    sleep(LINGER).await;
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
