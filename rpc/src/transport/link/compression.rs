//! Compresses the messages of a call. Frames and lanes carry the result like any other message.
//!
//! If the metadata of a direction names an encoding, each of its messages has this form:
//!
//! ```text
//! 1 if compressed, else 0 (1) | message
//! ```

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;

use super::budget::Budget;
use crate::{
    call::{
        Amount, Body, BodyStream, Compressed, Compression, Dispatch, Encoding, Intake, Method,
        Part, Request, Response, check_size, encoding,
    },
    encoding::encoded_limit_bytes,
    message::{Metadata, Result, SizeLimits, Status},
};

/// Returns whether a caller compresses its requests, or takes compressed responses.
#[inline]
pub(super) fn is_wanted(request: &Request) -> bool {
    request
        .compression
        .as_ref()
        .is_some_and(|it| it.requests.encoding().is_some() || !it.accepted.is_empty())
}

/// Returns whether a request that has arrived needs [`serve`].
#[inline]
pub(super) fn is_announced(metadata: &Metadata) -> bool {
    !metadata.is_empty() && metadata.get(ACCEPTED).is_some()
}

/// Calls a server that knows these encodings.
pub(super) async fn call(
    server: &impl Dispatch,
    known: &[Encoding],
    budget: &Budget,
    mut request: Request,
) -> Result<Response> {
    let compression = request.compression.take().unwrap_or_default();
    // A relay may have received this entry without `ACCEPTED`, where it means nothing.
    request.metadata.remove(ENCODING);
    let accepted = encoding::names(
        compression
            .chosen_encoding()
            .map_or(&compression.accepted, |_| Encoding::ALL),
    );
    if known.is_empty() || !add(&mut request.metadata, ACCEPTED, accepted, request.sizes) {
        return server.dispatch(request).await;
    }
    let messages = Messages::new(&request, compression, request.sizes.message_bytes());
    if let Some(encoding) = messages
        .compression
        .requests
        .encoding()
        .filter(|it| known.contains(it))
        && add(
            &mut request.metadata,
            ENCODING,
            encoding.name(),
            request.sizes,
        )
    {
        let this = Arc::clone(&messages);
        request.body = map(request.body, None, move |message, _| {
            this.pack(&this.compression.requests, encoding, &message)
        })
        .map_err(Status::with_not_accepted)?;
    }
    let mut response = server.dispatch(request).await?;
    if let Some(encoding) = take_encoding(&mut response.metadata)? {
        messages.compression.responses.set_encoding(Some(encoding));
        response.body = map(
            response.body,
            budget.intake_of_responses(),
            move |message, intake| {
                messages.unpack(&messages.compression.responses, encoding, &message, intake)
            },
        )?;
    }
    Ok(response)
}

/// Serves a call with compression. `intake` is charged with the decompressed requests.
pub(super) async fn serve<D: Dispatch>(
    services: Arc<D>,
    intake: Intake,
    mut request: Request,
) -> Result<Response> {
    let sizes = request.sizes;
    let encoding = take_encoding(&mut request.metadata).map_err(Status::with_not_accepted)?;
    let accepted = encoding::listed(
        request
            .metadata
            .get(ACCEPTED)
            .unwrap_or_default()
            .as_bytes(),
        Encoding::ALL,
    )
    .collect();
    request.metadata.remove(ACCEPTED);
    let compression = Arc::clone(
        request
            .compression
            .insert(Arc::new(Compression::received(encoding, accepted))),
    );
    let limit_bytes = request
        .method
        .descriptor()
        .map_or_else(|| sizes.message_bytes(), |it| it.limit_within(sizes));
    let messages = Messages::new(&request, compression, limit_bytes);
    if let Some(encoding) = encoding {
        // A stream decompresses nothing before the layers have admitted the call.
        let this = Arc::clone(&messages);
        request.body = Body::stream(Mapped(
            request.body,
            move |message: Bytes, intake: Option<&mut Intake>| {
                this.unpack(&this.compression.requests, encoding, &message, intake)
            },
            Some(intake),
        ));
    }
    let mut response = services.dispatch(request).await?;
    response.metadata.remove(ENCODING);
    if let Some(encoding) = messages.compression.response_encoding()
        && add(
            &mut response.metadata,
            ENCODING,
            encoding.name(),
            sizes.of_responses(),
        )
    {
        response.body = map(response.body, None, move |message, _| {
            messages.pack(&messages.compression.responses, encoding, &message)
        })?;
    }
    Ok(response)
}

/// Converts the messages of one call.
struct Messages {
    method: Method,
    compression: Arc<Compression>,
    max_sent_bytes: usize,
    max_received_bytes: usize,
}

impl Messages {
    fn new(
        request: &Request,
        compression: Arc<Compression>,
        max_received_bytes: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            method: request.method.clone(),
            compression,
            max_sent_bytes: request.sizes.message_bytes(),
            max_received_bytes,
        })
    }

    fn pack(&self, direction: &Compressed, encoding: Encoding, message: &[u8]) -> Result<Bytes> {
        check_size(message.len(), self.max_sent_bytes, self.method.path())?;
        let compressed = encoding.compress_as(direction.choice(), message, self.max_sent_bytes)?;
        Ok([
            &[compressed.is_some().into()],
            compressed.as_deref().unwrap_or(message),
        ]
        .concat()
        .into())
    }

    fn unpack(
        &self,
        direction: &Compressed,
        encoding: Encoding,
        packed: &Bytes,
        mut intake: Option<&mut Intake>,
    ) -> Result<Bytes> {
        let path = self.method.path();
        let message = match packed.split_first() {
            Some((0, _)) => packed.slice(1..),
            Some((1, rest)) => {
                let reserve = |bytes| intake.as_mut().map_or(Ok(()), |it| it.reserve(bytes));
                let limit_bytes = encoded_limit_bytes(self.max_received_bytes);
                let message = encoding
                    .decompress(rest, limit_bytes, path, reserve)?
                    .into();
                match intake {
                    Some(intake) => intake.deliver(message)?,
                    None => message,
                }
            }
            _ => {
                return Err(Status::internal(format!(
                    "{path}: a message has no valid compression flag"
                )));
            }
        };
        direction.set_arrived(packed[0] == 1, message.len());
        Ok(message)
    }
}

/// Adds an entry if the metadata has room for it. Otherwise the call goes without compression.
fn add(
    metadata: &mut Metadata,
    key: &'static str,
    value: impl Into<Bytes>,
    sizes: SizeLimits,
) -> bool {
    metadata.set(key, value.into());
    sizes.allow(metadata) || !metadata.remove(key)
}

fn take_encoding(metadata: &mut Metadata) -> Result<Option<Encoding>> {
    let unknown = || {
        Status::unimplemented(format!(
            "the messages have an unknown encoding; accepted encodings: {}",
            encoding::names(Encoding::ALL)
        ))
    };
    let found = metadata
        .get(ENCODING)
        .filter(|it| *it != "identity")
        .map(|it| encoding::find(it.as_bytes(), Encoding::ALL).ok_or_else(unknown));
    metadata.remove(ENCODING);
    found.transpose()
}

/// Converts each message. A single message stays one, so that it can use a lane.
fn map(
    mut body: Body,
    mut intake: Option<Intake>,
    convert: impl Fn(Bytes, Option<&mut Intake>) -> Result<Bytes> + Send + Unpin + 'static,
) -> Result<Body> {
    Ok(match body.take_one() {
        Some(message) => Body::one_with(convert(message, intake.as_mut())?, body.take_trailers()),
        None => Body::stream(Mapped(body, convert, intake)),
    })
}

/// A body, the conversion of its messages, and the meter of the converted messages.
struct Mapped<F>(Body, F, Option<Intake>);

impl<F: Fn(Bytes, Option<&mut Intake>) -> Result<Bytes> + Send + Unpin> BodyStream for Mapped<F> {
    fn poll_part(mut self: Pin<&mut Self>, cx: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        let Self(body, convert, intake) = &mut *self;
        if let Some(intake) = intake {
            intake.advance();
        }
        let next = std::task::ready!(body.poll_next(cx));
        let next = next.map(|message| convert(message?, intake.as_mut()));
        Poll::Ready(Part::or_end(next, || body.take_trailers()))
    }
}

const ENCODING: &str = "grpc-encoding";
const ACCEPTED: &str = "grpc-accept-encoding";
