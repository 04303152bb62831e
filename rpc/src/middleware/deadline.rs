//! [`Deadline`]: sets a default and a maximum deadline.

use std::{pin::pin, time::Duration};

use crate::{
    call::{Dispatch, Expiry, Layer, Request, Response, Side},
    message::{HEALTH_PROBE, Result},
    platform::Instant,
};

/// Sets a deadline for calls without one, and shortens deadlines that exceed a maximum. This layer also enforces the new deadline, for
/// streams until their end. Small messages of a stream that arrive together are checked together.
///
/// A deadline of the method, `#[rpc(deadline = "..")]`, takes precedence over the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deadline {
    default: Option<Duration>,
    longest: Option<Duration>,
}

impl Deadline {
    /// Sets the deadline of calls that have none.
    #[must_use]
    pub const fn default_of(after: Duration) -> Self {
        Self {
            default: Some(after),
            longest: None,
        }
    }

    /// Limits the duration of all calls, with or without a deadline.
    #[must_use]
    pub const fn at_most(longest: Duration) -> Self {
        Self {
            default: None,
            longest: Some(longest),
        }
    }

    /// Adds a limit for the duration of all calls.
    #[must_use]
    pub const fn and_at_most(mut self, longest: Duration) -> Self {
        self.longest = Some(longest);
        self
    }

    fn of(&self, deadline: Option<Instant>) -> Option<Instant> {
        let after = |duration| Instant::now().checked_add(duration);
        let deadline = deadline.or_else(|| self.default.and_then(after));
        let latest = self.longest.and_then(after);
        deadline.into_iter().chain(latest).min()
    }
}

impl Layer for Deadline {
    type Dispatch<D: Dispatch> = Deadlined<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Deadlined<D> {
        Deadlined {
            inner,
            deadline: *self,
        }
    }
}

/// A dispatch that sets the deadlines of its calls. See [`Deadline`].
#[derive(Clone, Debug)]
pub struct Deadlined<D> {
    inner: D,
    deadline: Deadline,
}

impl<D: Dispatch> Dispatch for Deadlined<D> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        let sent = request.deadline;
        if let Some(method) = request.method.descriptor() {
            request.resolve_to(method);
        }
        let deadline = self.deadline.of(request.deadline);
        // A limit for the calls of the program must not make a healthy member of a group look sick.
        if deadline == sent || request.is_hook() && request.metadata.get(HEALTH_PROBE).is_some() {
            // The deadline is unchanged, so the component that set it also enforces it.
            return self.inner.dispatch(request).await;
        }
        request.attempt.has_own_deadline &= request.deadline == deadline;
        request.deadline = deadline;
        let mut expiry = Expiry::new(request.method.clone(), Side::Client, deadline, None)?;
        let mut response = expiry.run(pin!(self.inner.dispatch(request))).await?;
        response.body = expiry.limit(response.body);
        Ok(response)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
