//! [`Position`]: the place of a one-way call in the queue of its destination.

use std::{
    any::Any,
    future::poll_fn,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
};

use super::{account::SharedQueue, queue::Obstacle, sequencer::STALLED_AFTER};
use crate::{
    call::connection::Destination,
    message::Result,
    platform::{lock, timeout},
};

/// Place of a call, which it keeps through all its attempts.
pub(super) struct Position {
    queue: SharedQueue,
    number: u64,
    /// Whether a transport has the call. A handler in memory may pass the request on to another one.
    is_taken: AtomicBool,
    has_failed: AtomicBool,
    pub(super) is_in_doubt: AtomicBool,
}

impl Position {
    pub(super) fn last_in(queue: SharedQueue) -> Arc<Self> {
        let number = lock(&queue).push();
        Arc::new(Self {
            queue,
            number,
            is_taken: false.into(),
            has_failed: false.into(),
            is_in_doubt: false.into(),
        })
    }

    pub(super) fn turn(self: Arc<Self>, connection: &Destination) -> Option<Turn> {
        if self.is_taken.swap(true, Relaxed) {
            return None;
        }
        let route = connection.clone();
        lock(&self.queue).place(self.number, Some(route.clone()));
        Some(Turn {
            position: self,
            route,
            has_succeeded: false,
        })
    }

    pub(super) fn left(&self, delivery: Weak<dyn Any + Send + Sync>) {
        lock(&self.queue).left(self.number, delivery);
    }

    pub(super) fn sent(&self) {
        lock(&self.queue).sent(self.number);
    }
}

impl Drop for Position {
    fn drop(&mut self) {
        lock(&self.queue).remove(self.number);
    }
}

/// One attempt of a one-way call on one connection.
pub(crate) struct Turn {
    position: Arc<Position>,
    route: Destination,
    has_succeeded: bool,
}

impl Turn {
    pub(crate) fn is_repeated(&self) -> bool {
        self.position.has_failed.load(Relaxed)
    }

    /// Returns the wait for the earlier calls, or `None` if the call may be sent at once.
    pub(crate) async fn earlier_calls(&self) -> Option<impl Future<Output = Result<()>>> {
        let obstacle = self.obstacle_other_than(None).await?;
        Some(async move {
            tokio::select! {
                biased;
                waited = self.wait(obstacle) => waited,
                // A connection that has ended refuses the call. The call must learn that now, so that it can follow the earlier ones.
                () = self.route.until(|| self.route.refuses_calls().then_some(())) => Ok(()),
            }
        })
    }

    /// Records that the server has answered the attempt.
    pub(crate) fn succeeded(mut self) {
        let Position {
            queue,
            number,
            is_in_doubt,
            ..
        } = &*self.position;
        is_in_doubt.store(!lock(queue).succeeded(*number), Relaxed);
        self.has_succeeded = true;
    }

    async fn wait(&self, first: Obstacle) -> Result<()> {
        let mut obstacle = Some(first);
        while obstacle.is_some() {
            let changed = self.obstacle_other_than(obstacle);
            if obstacle == Some(Obstacle::Here) {
                obstacle = changed.await;
            } else if let Ok(next) = timeout(STALLED_AFTER, changed).await {
                obstacle = next;
            } else {
                // Only the end of a handler is answered, so a slow handler looks like a silent connection.
                lock(&self.position.queue).overtake(self.position.number, &self.route);
            }
        }
        Ok(())
    }

    /// Waits until the call may be sent, or has another obstacle than `known`.
    fn obstacle_other_than(
        &self,
        known: Option<Obstacle>,
    ) -> impl Future<Output = Option<Obstacle>> {
        poll_fn(move |cx| {
            match lock(&self.position.queue).obstacle(self.position.number, &self.route, cx.waker())
            {
                obstacle @ Some(_) if obstacle == known => Poll::Pending,
                obstacle => Poll::Ready(obstacle),
            }
        })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if !self.has_succeeded {
            lock(&self.position.queue).failed(self.position.number);
            self.position.has_failed.store(true, Relaxed);
            self.position.is_taken.store(false, Relaxed);
        }
    }
}
