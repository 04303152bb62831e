//! [`Plan`]: the actions of a handler in one call. Handlers and test cases run in the same process, so only the number of a plan is sent.

use bytes::Bytes;

use crate::message::Status;

/// Metadata key of the number of the plan.
pub(super) const PLAN: &str = "plan";

/// Actions of a handler in one call.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    /// Actions before the response.
    pub(super) before: Vec<Action>,
    /// Actions while the responses are read, in order. If the list is empty and the call has a request stream, the handler performs
    /// [`Action::Echo`].
    pub(super) during: Vec<Action>,
}

/// One action of a handler.
#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Sets initial metadata. Values of keys that end in `-bin` are binary.
    Header(&'static str, Bytes),
    /// Sets trailing metadata.
    Trailer(&'static str, Bytes),
    /// Waits until the test case calls `release`.
    Wait,
    /// Waits forever.
    Hang,
    /// Returns an error.
    Fail(Status),
    /// Panics.
    Panic,
    /// Makes a call over the same transport with the handler's own context. The called handler uses the plan with this number.
    Call(usize),
    /// Reads the given number of requests.
    Read(usize),
    /// Answers with the given number of bytes in a unary call. In a call with a request stream, answers without reading further requests.
    Answer(usize),
    /// Sends the given number of items of the given size.
    Items(usize, usize),
    /// Sends items of the given size without end.
    Endless(usize),
    /// Sends back each request.
    Echo,
    /// Moves the requests to another task, which reads them, and waits forever.
    Delegate,
}

impl Plan {
    pub(super) fn before(acts: impl Into<Vec<Action>>) -> Self {
        Self {
            before: acts.into(),
            during: Vec::new(),
        }
    }

    pub(super) fn during(acts: impl Into<Vec<Action>>) -> Self {
        Self {
            before: Vec::new(),
            during: acts.into(),
        }
    }
}
