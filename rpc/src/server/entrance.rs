//! The last check before a handler begins, on every transport.
//!
//! A transport refuses the calls of a connection that has ended, but a call that it has taken can still wait for a long time: for a worker,
//! for earlier one-way calls, in a layer, or for its message. Each call therefore passes [`enter`] after all these waits, and nothing waits
//! between that check and the handler.

use std::sync::Arc;

use crate::{
    call::{Extensions, Request, Response, Ticket},
    connection::ChannelState,
    dispatch::Dispatch,
    peers::Session,
    status::Result,
};

/// Checks that the handler of a call with these extensions may begin.
///
/// # Errors
/// Returns `UNAVAILABLE` if the peer was revoked, or its connection has ended. The values of its login are gone then.
#[inline]
pub(super) fn enter(extensions: &Extensions) -> Result<()> {
    extensions.get().map_or(Ok(()), Session::check_alive)
}

/// Waits for the turn of a one-way call. That precedes the reading of its message, so that a line that stands still holds no large messages.
pub(super) async fn due(ticket: Option<&Ticket>) -> Result<()> {
    match ticket {
        // Boxed, because each call of a service has the size of its largest method.
        Some(ticket) => Box::pin(ticket.due()).await,
        None => Ok(()),
    }
}

/// A service that is not generated from a trait, such as a relay or a service of tonic. Its dispatch counts as its handler.
pub(super) struct Foreign<D>(pub(super) D);

impl<D: Dispatch> Dispatch for Foreign<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        // A router in this process leads to a generated handler, which takes the turn itself.
        let is_local = || {
            self.0.channel_state() == ChannelState::Unknown
                && self.0.resolve(request.method.path()).is_some()
        };
        let ticket = request
            .extension::<Arc<Ticket>>()
            .filter(|_| !is_local())
            .cloned();
        let order = due(ticket.as_deref()).await;
        enter(&request.extensions)?;
        order.and(Ticket::pass_after_start(ticket, std::pin::pin!(self.0.dispatch(request))).await)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.0)
    }
}
