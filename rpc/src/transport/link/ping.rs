//! Ping and Pong frames, and the request ids that tell them apart.

use bytes::BytesMut;

use super::{
    services::Services,
    stream::put_frame,
    ticket::Secret,
    wire::{self, FrameType, Hello, RequestId},
};
use crate::message::Priority;

/// Request id of the Ping that opens a lane.
pub(super) const HELLO_ID: RequestId = RequestId(*b"hello\0\x80\0\x80\0\0\0\0\0\0\0");

/// Request id of a Ping that only makes a silent server send a packet.
pub(super) const KEEP_ALIVE_ID: RequestId = RequestId(*b"quiet\0\x80\0\x80\0\0\0\0\0\0\0");

/// Appends the Ping that opens a lane and carries the client's hello. `offer` contains the limit on
/// calls, the services and the credit of a client that takes calls.
pub(super) fn put_client_hello(
    priority: Priority,
    offer: Option<(&(u32, Services), usize)>,
    draining: bool,
    secret: Option<Secret>,
    out: &mut BytesMut,
) {
    let (offer, credit_bytes) = offer.unzip();
    let hello = Hello {
        credit_bytes: credit_bytes.unwrap_or(0),
        has_lane_streams: offer.is_some(),
        version: u32::from(wire::VERSION),
        priority,
        max_calls: offer.map_or(0, |it| it.0.max(1)),
        services: offer.map_or_else(Vec::new, |it| it.1.names()),
        service_ids: offer.map_or_else(Vec::new, |(_, services)| services.ids()),
        secret: secret.map_or_else(Vec::new, |secret| secret.0.to_vec()),
        draining,
        ..Hello::default()
    };
    put_frame(out, FrameType::Ping, None, HELLO_ID, |out| {
        hello.encode(out);
    });
}

/// Appends a Ping without content.
pub(super) fn put_ping(out: &mut BytesMut, id: RequestId) {
    put_frame(out, FrameType::Ping, None, id, |_| {});
}

/// Appends a Pong, with the server's hello if `hello` is given.
pub(super) fn put_pong(out: &mut BytesMut, id: RequestId, hello: Option<&Hello>) {
    put_frame(out, FrameType::Pong, None, id, |out| {
        if let Some(hello) = hello {
            hello.encode(out);
        }
    });
}

/// Returns the request id of the liveness Ping with this number.
pub(super) fn ping_id(number: u64) -> RequestId {
    let mut id = *b"ping\0\0\x80\0\x80\0\0\0\0\0\0\0";
    // Seven bytes hold 2^56 pings: at one ping per second, two billion years.
    id[9..].copy_from_slice(&number.to_be_bytes()[1..]);
    RequestId(id)
}

/// Returns the number of a liveness Ping, or `None` for any other request id.
pub(super) fn ping_number(id: RequestId) -> Option<u64> {
    let mut number = [0; 8];
    number[1..].copy_from_slice(&id.0[9..]);
    id.0.starts_with(b"ping\0\0\x80\0\x80")
        .then(|| u64::from_be_bytes(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_liveness_pings_have_a_number() {
        for number in [1, 255, 256, 1 << 40] {
            assert_eq!(ping_number(ping_id(number)), Some(number));
        }
        assert_eq!(ping_number(HELLO_ID), None);
        assert_eq!(ping_number(KEEP_ALIVE_ID), None);
    }
}
