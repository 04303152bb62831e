//! Streams with arguments beside them. Each request of such a call is an enum: the first has the arguments, and all others an item.

use futures_util::StreamExt as _;

use crate::{
    call::{CallError, Streaming},
    status::Status,
};

/// Puts each item into its variant.
pub fn wrap_items<T: Send + 'static, Q: Send + 'static, E: Send + 'static>(
    items: Streaming<T, E>,
    wrap: fn(T) -> Q,
) -> Streaming<Q, E> {
    Streaming::new(items.map(move |item| item.map(wrap)))
}

/// Takes the items out of the requests that follow the arguments. Like any stream of a call, the result ends with its first error.
pub fn unwrap_items<Q: Send + 'static, T: Send + 'static, E: CallError>(
    requests: Streaming<Q, E>,
    pick: fn(Q) -> Option<T>,
) -> Streaming<T, E> {
    let again = || {
        Status::invalid_argument(
            "only the first message of the stream may have the field `arguments`",
        )
        .into()
    };
    let items = futures_util::stream::unfold(Some(requests), move |requests| async move {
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
