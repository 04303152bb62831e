//! [`Outgoing`]: lists the calls to a connected peer for inspection.

use std::sync::Arc;

use crate::{
    call::{Channel, Dispatch, Request, Response, with_observer},
    message::Result,
    server::peers::Activity,
};

pub(super) struct Outgoing<D> {
    inner: D,
    activity: Arc<Activity>,
}

impl<D: Dispatch> Outgoing<D> {
    pub(super) fn channel(inner: D, activity: Option<Arc<Activity>>) -> Channel {
        match activity {
            Some(activity) => Channel::new(Self { inner, activity }),
            None => Channel::new(inner),
        }
    }
}

impl<D: Dispatch> Dispatch for Outgoing<D> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        let listed = self
            .activity
            .begin(request.method.clone(), request.deadline, true);
        with_observer(listed, None, || self.inner.dispatch(request))
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
