//! [`Outgoing`]: lists the calls to a connected peer for inspection.

use std::sync::Arc;

use crate::{
    call::{Delivery, Request, Response, observe},
    dispatch::{BoxFuture, Channel, Dispatch},
    peers::Activity,
    status::Result,
};

#[derive(Clone)]
pub(super) struct Outgoing<D> {
    inner: D,
    activity: Arc<Activity>,
}

impl<D: Dispatch + Clone> Outgoing<D> {
    pub(super) fn channel(inner: D, activity: Option<Arc<Activity>>) -> Channel {
        match activity {
            Some(activity) => Channel::new(Self { inner, activity }),
            None => Channel::new(inner),
        }
    }

    fn call(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        let listed = self
            .activity
            .begin(request.method.clone(), request.deadline, true);
        observe(listed, None, || self.inner.dispatch(request))
    }
}

impl<D: Dispatch + Clone> Dispatch for Outgoing<D> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        if !Delivery::is_unclaimed(&request) {
            return Box::pin(self.call(request));
        }
        // A one-way call stays listed after its caller has left it.
        let this = self.clone();
        Box::pin(Delivery::carry(
            request,
            |it| async move { this.call(it).await },
        ))
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
