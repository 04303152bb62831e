//! [`Hook`]: an asynchronous function of the program that decides about a new connection.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
};

use crate::{
    call::failure::catch,
    message::{Result, Status},
};

#[derive(Clone)]
pub(crate) struct Hook<T>(Arc<dyn Fn(T) -> Verdict + Send + Sync>);

type Verdict = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

impl<T: Clone + Send + 'static> Hook<T> {
    /// Runs `hook` after the `earlier` ones. A panic becomes `UNAVAILABLE`, because the next connection may succeed.
    pub(crate) fn after<F>(
        earlier: Option<Self>,
        name: &'static str,
        hook: impl FnOnce(T) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send,
    {
        Self(Arc::new(move |connection: T| {
            let (hook, earlier) = (
                hook.clone(),
                earlier.as_ref().map(|it| it.run(connection.clone())),
            );
            Box::pin(async move {
                if let Some(earlier) = earlier {
                    earlier.await?;
                }
                let mut running = pin!(async move { hook(connection).await });
                let panicked = |it: Status| Poll::Ready(Err(Status::unavailable(it.message())));
                poll_fn(|cx| catch("", name, || running.as_mut().poll(cx)).unwrap_or_else(panicked))
                    .await
            })
        }))
    }

    pub(crate) fn run(&self, connection: T) -> Verdict {
        self.0(connection)
    }
}
