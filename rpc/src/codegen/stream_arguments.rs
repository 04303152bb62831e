//! Streams with arguments beside them. Each request of such a call is an enum: the first has the arguments, and all others an item.

use futures_util::StreamExt as _;

use crate::{
    call::{CallError, Streaming},
    message::Status,
};

impl<T: Send + 'static, E: CallError> Streaming<T, E> {
    /// Puts each item into its variant.
    #[doc(hidden)]
    pub fn wrap_items<Q: Send + 'static>(self, wrap: fn(T) -> Q) -> Streaming<Q, E> {
        Streaming::new(self.map(move |item| item.map(wrap)))
    }

    /// Takes the items out of the requests that follow the arguments. Like any stream of a call, the result ends with its first error.
    #[doc(hidden)]
    pub fn unwrap_items<Q: Send + 'static>(self, pick: fn(T) -> Option<Q>) -> Streaming<Q, E> {
        let again = || {
            Status::invalid_argument(
                "only the first message of the stream may have the field `arguments`",
            )
            .into()
        };
        let items = futures_util::stream::unfold(Some(self), move |requests| async move {
            let mut requests = requests?;
            let item = requests
                .next()
                .await?
                .and_then(|it| pick(it).ok_or_else(again));
            let rest = item.is_ok().then_some(requests);
            Some((item, rest))
        });
        Streaming::new(items.fuse())
    }
}
