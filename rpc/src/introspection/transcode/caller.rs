//! [`Caller`]: makes calls whose messages follow descriptors, and lets the server compare these with its own types.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use prost_reflect::{Kind, MethodDescriptor};

use crate::{
    call::{Body, Dispatch, Request, Response},
    encoding::{Imported, outline_of_messages},
    message::{Result, agreement::Described},
};

/// Calls one method with the schema from which its messages were converted.
#[doc(hidden)]
#[derive(Debug)]
pub struct Caller {
    described: Described,
    /// Whether a server has accepted the outline, and probably remembers that.
    is_compared: AtomicBool,
}

impl Caller {
    /// Describes the types of a method.
    #[must_use]
    pub fn new(method: &MethodDescriptor) -> Self {
        let room_bytes = if method.is_client_streaming() {
            IN_ADVANCE_BYTES
        } else {
            AGAIN_BYTES
        };
        Self {
            described: describe(method, room_bytes),
            is_compared: AtomicBool::new(false),
        }
    }

    /// Sends a request of the method, and sends it again if the server asks for the outline.
    ///
    /// # Errors
    /// Returns the errors of the call, and `FAILED_PRECONDITION` if a value could be misread.
    pub async fn call(&self, channel: &impl Dispatch, mut request: Request) -> Result<Response> {
        let Some(message) = request.body.as_one().cloned() else {
            request.set_claim(Some(self.described.in_advance()));
            return channel.dispatch(request).await;
        };
        let mut again = request.with_body(Body::one(message));
        // A small outline saves a round trip, and the layers of the server see the call only once.
        let claim = if self.described.is_small() && !self.is_compared.load(Relaxed) {
            self.described.in_advance()
        } else {
            self.described.without_outline()
        };
        request.set_claim(Some(claim));
        let status = match channel.dispatch(request).await {
            Ok(response) => {
                self.is_compared.store(true, Relaxed);
                return Ok(response);
            }
            Err(status) => status,
        };
        again.set_claim(Some(self.described.answer(&status).ok_or(status)?));
        channel.dispatch(again).await
    }
}

/// Adds the outline of a method to a request that cannot be sent again, unless its client has sent a claim.
#[cfg(feature = "grpc-connect")]
pub(crate) fn claim_in_advance(method: &MethodDescriptor, request: &mut Request) {
    if request.claim().is_none() {
        let room_bytes = IN_ADVANCE_BYTES.saturating_sub(request.metadata.size_bytes());
        let described = describe(
            method,
            room_bytes.max(crate::encoding::outline::NAMED_BYTES),
        );
        request.set_claim(Some(described.in_advance()));
    }
}

fn describe(method: &MethodDescriptor, room_bytes: usize) -> Described {
    let (request, response) = (method.input(), method.output());
    let (mut reached, mut names) = (Vec::new(), HashSet::new());
    let mut open = vec![
        Kind::Message(request.clone()),
        Kind::Message(response.clone()),
    ];
    while let Some(kind) = open.pop() {
        match &kind {
            Kind::Message(it) if names.insert(it.full_name().to_owned()) => {
                open.extend(it.fields().map(|it| it.kind()));
            }
            Kind::Enum(it) if names.insert(it.full_name().to_owned()) => {}
            _ => continue,
        }
        reached.push(kind);
    }
    let types = HashMap::from_iter(reached.iter().filter_map(|kind| match kind {
        Kind::Message(it) => Some((
            it.full_name().to_owned(),
            Imported::Message(it.descriptor_proto()),
        )),
        Kind::Enum(it) => Some((
            it.full_name().to_owned(),
            Imported::Enum(it.enum_descriptor_proto()),
        )),
        _ => None,
    }));
    let outline = outline_of_messages(
        [request.full_name(), response.full_name()],
        &types,
        room_bytes,
    );
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    Described::new(&path, &outline)
}

/// Room for an outline that no server has asked for. The headers of a gRPC call also hold its metadata.
const IN_ADVANCE_BYTES: usize = 4096;

/// The same for an outline that a server has asked for.
const AGAIN_BYTES: usize = 8192;
