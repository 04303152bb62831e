//! [`ServerId`]: tells a quorum that two addresses lead to the same server.

use std::sync::{Arc, OnceLock};

use futures_util::FutureExt as _;

use crate::{
    call::{BoxFuture, Channel, Dispatch, Request, Response},
    message::{Metadata, Result},
};

/// Identity of a server on all its transports. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ServerId(pub(super) Arc<OnceLock<String>>);

impl ServerId {
    /// Sets an identity that outlasts a restart. Otherwise the identity is random.
    pub(crate) fn set(&self, identity: impl ToString) {
        self.0.get_or_init(|| identity.to_string());
    }

    /// Makes a call, and names the server in the response if the caller asks for it. A gateway keeps
    /// the name of the server behind it.
    #[inline]
    pub(crate) fn answer<'a>(
        this: Option<&Self>,
        request: Request,
        call: impl FnOnce(Request) -> BoxFuture<'a, Result<Response>>,
    ) -> BoxFuture<'a, Result<Response>> {
        let Some(this) = this.filter(|_| Self::is_asked(&request)) else {
            return call(request);
        };
        let identity = this
            .0
            .get_or_init(|| uuid::Uuid::new_v4().to_string())
            .clone();
        Box::pin(call(request).map(|mut result| {
            if let Some(metadata) =
                metadata_of(&mut result).filter(|it| it.get(KEY).is_none_or(|it| it == QUESTION))
            {
                metadata.set(KEY, identity.into());
            }
            result
        }))
    }

    #[inline]
    pub(crate) fn is_asked(request: &Request) -> bool {
        !request.metadata.is_empty() && request.metadata.get(KEY).is_some()
    }
}

/// A channel that learns the identity of its server from the first response.
pub(super) struct Asking(pub(super) Channel, pub(super) ServerId);

impl Dispatch for Asking {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        request.metadata.set(KEY, QUESTION.into());

        let mut result = self.0.dispatch(request).await;
        if let Some(metadata) = metadata_of(&mut result) {
            metadata
                .get(KEY)
                .filter(|it| *it != QUESTION)
                .inspect(|it| self.1.set(it));
            metadata.remove(KEY);
        }
        result
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.0)
    }
}

/// Returns the metadata of a handler's answer. A caller may count `NOT_FOUND` towards its quorum too.
fn metadata_of(result: &mut Result<Response>) -> Option<&mut Metadata> {
    match result {
        Ok(response) => Some(&mut response.metadata),
        Err(status) => status.was_accepted().then(|| status.metadata_mut()),
    }
}

/// Key of the question and of the answer in the metadata.
const KEY: &str = "blixard-server-id";
const QUESTION: &str = "?";
