//! [`Answers`]: the results of one call to many peers.

use std::{
    collections::HashSet,
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use futures_util::{FutureExt as _, Stream, StreamExt, stream::FuturesUnordered};

use super::identity::{Asking, ServerId};
use crate::{
    call::{BoxFuture, Channel},
    message::{Result, Status},
};

/// The results of one call to many members, in the order of their arrival. `M` names a member.
///
/// The calls run while this value is polled, 256 at a time by default. Dropping it cancels the
/// calls in flight, and omits the others.
#[must_use = "no member is called until the answers are read"]
pub struct Answers<'a, M, T, E = Status> {
    unsent: Box<dyn ExactSizeIterator<Item = Call<'a, M, T, E>> + Send + 'a>,
    in_flight: FuturesUnordered<Call<'a, M, T, E>>,
    concurrency: usize,
    /// Whether a quorum reads the results, so that one-way calls must be handled first.
    is_counted: Arc<AtomicBool>,
}

type Call<'a, M, T, E> = BoxFuture<'a, Answer<M, T, E>>;

impl<'a, M: Send + 'a, T: Send + 'a, E: Send + 'a> Answers<'a, M, T, E> {
    /// Runs a clone of `call` with the channel of each member. Use it to call a selection of peers.
    pub fn new<F>(
        members: impl IntoIterator<Item = (M, Channel)>,
        call: impl FnOnce(Channel) -> F + Clone + Send + 'a,
    ) -> Self
    where
        F: Future<Output = Result<T, E>> + Send + 'a,
    {
        let members = Vec::from_iter(members).into_iter();
        let is_counted = Arc::<AtomicBool>::default();
        let counts = Arc::clone(&is_counted);
        let calls = members.map(move |(member, channel)| {
            let server = ServerId::default();
            // A new handle, which has only the one-way calls of this answer.
            let asking = Channel::new(Asking(channel, server.clone()));
            let deliveries = Arc::clone(&asking.deliveries);
            let (own_before, all_before) = deliveries.failures();
            let (answer, is_counted) = (call.clone()(asking), Arc::clone(&counts));

            let flush = async move {
                if !is_counted.load(Relaxed) {
                    return Ok(server);
                }
                deliveries.settled().await;
                // A call that fails above a layer of the caller never reaches this handle, and shows only at the member.
                let is_unseen = server.0.get().is_none();
                let (own, all) = deliveries.failures();
                if own > own_before || is_unseen && all > all_before {
                    deliveries.report(all_before)?;
                }
                Ok(server)
            };
            answer
                .then(move |result| flush.map(move |server| (member, result, server)))
                .boxed()
        });
        Self {
            unsent: Box::new(calls),
            in_flight: FuturesUnordered::new(),
            concurrency: CONCURRENCY,
            is_counted,
        }
    }
}

impl<M, T, E> Answers<'_, M, T, E> {
    /// Sets the maximum number of calls in flight. Zero counts as one. The default is 256.
    pub fn concurrency(mut self, max: usize) -> Self {
        self.concurrency = max.max(1);
        self
    }

    /// Returns the number of results that were not read yet.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.unsent.len() + self.in_flight.len()
    }

    /// Waits for the next result. Returns `None` after the last one.
    ///
    /// # Cancel safety
    /// No result is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<(M, Result<T, E>)> {
        StreamExt::next(self).await
    }

    /// Waits for all remaining results.
    pub async fn collect(self) -> Vec<(M, Result<T, E>)> {
        StreamExt::collect(self).await
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Option<Answer<M, T, E>>> {
        let room = self.concurrency.saturating_sub(self.in_flight.len());
        self.in_flight.extend(self.unsent.by_ref().take(room));
        self.in_flight.poll_next_unpin(cx)
    }
}

impl<M: fmt::Display, T, E: Into<Status>> Answers<'_, M, T, E> {
    /// Waits for the first successful answer.
    ///
    /// # Errors
    /// Fails like a [`quorum`](Self::quorum) of one.
    pub async fn first(&mut self) -> Result<(M, T)> {
        Ok(self.quorum(1).await?.remove(0))
    }

    /// Waits for `count` successful answers, which need not be equal. The other results can be read afterwards.
    ///
    /// A one-way call counts when the member has handled it. A server with several addresses counts once, [as far as it is recognized](crate::guide::groups#quorums).
    ///
    /// # Errors
    /// Fails as soon as too few members remain, with the code and the reason of the last failure.
    /// If there are fewer members than `count`, returns `UNAVAILABLE` without calling any.
    pub async fn quorum(&mut self, count: usize) -> Result<Vec<(M, T)>> {
        let (members, mut answers) = (self.remaining(), Vec::new());
        if members < count {
            return Err(Status::unavailable(format!(
                "too few members: {count} must answer, but {members} can be called (a connected \
                 peer counts only if it offers services)"
            )));
        }
        self.is_counted.store(true, Relaxed);
        let mut servers = HashSet::new();
        while answers.len() < count
            && let Some((member, result, server)) = poll_fn(|cx| self.poll_answer(cx)).await
        {
            let result = result.map_err(Into::<Status>::into).and_then(|answer| {
                match server?.0.get() {
                    Some(id) if !servers.insert(id.clone()) => Err(Status::failed_precondition(
                        "the same server has answered at another address; list it only once",
                    )),
                    _ => Ok(answer),
                }
            });
            match result {
                Ok(answer) => answers.push((member, answer)),
                Err(last) if answers.len() + self.remaining() < count => {
                    let message = format!(
                        "{count} of {members} members must answer, but {} failed; the last one, \
                         {member}: {}",
                        members - count + 1,
                        last.message()
                    );
                    return Err(Status::new(last.code(), message).with_source(last));
                }
                Err(_) => {}
            }
        }
        Ok(answers)
    }
}

impl<M, T, E> Stream for Answers<'_, M, T, E> {
    type Item = (M, Result<T, E>);

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut()
            .poll_answer(cx)
            .map(|next| next.map(|(member, result, _)| (member, result)))
    }
}

impl<M, T, E> fmt::Debug for Answers<'_, M, T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answers")
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}

/// Default number of calls in flight. All members of a `Group` are then called at once.
const CONCURRENCY: usize = 256;

/// A member, its result, and its server or the failure of its one-way calls.
type Answer<M, T, E> = (M, Result<T, E>, Result<ServerId>);
