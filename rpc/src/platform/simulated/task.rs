//! Starts tasks that belong to the current process. Outside of a simulation, they are plain tasks of tokio.

use std::{
    ops::{Deref, DerefMut},
    panic::{AssertUnwindSafe, Location, resume_unwind},
    pin::Pin,
    sync::{Arc, OnceLock, atomic::Ordering},
    task::{Context, Poll, Wake},
};

use futures_util::{FutureExt as _, task::AtomicWaker};
use tokio::{
    runtime::{self, TryCurrentError},
    task::{self, AbortHandle, JoinHandle},
};

use super::world::{Process, Task};
use crate::platform::lock;

#[track_caller]
pub(crate) fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    start(
        Process::current(),
        future,
        tokio::spawn,
        JoinHandle::abort_handle,
    )
}

/// Makes a panic of the future fail the simulation.
pub(crate) fn watched<F: Future>(future: F) -> impl Future<Output = F::Output> {
    AssertUnwindSafe(future).catch_unwind().map(|result| {
        result.unwrap_or_else(|panic| {
            Process::current().inspect(|it| it.report_panic());
            resume_unwind(panic)
        })
    })
}

/// Handle of a runtime, and of the process that was current when the handle was taken.
#[derive(Clone, Debug)]
pub(crate) struct Handle(runtime::Handle, Option<Arc<Process>>);

impl Handle {
    pub(crate) fn current() -> Self {
        Self(runtime::Handle::current(), Process::current())
    }

    pub(crate) fn try_current() -> Result<Self, TryCurrentError> {
        Ok(Self(runtime::Handle::try_current()?, Process::current()))
    }

    pub(crate) fn enter(&self) -> impl Sized {
        (self.0.enter(), self.1.as_ref().map(Process::enter))
    }

    #[track_caller]
    pub(crate) fn spawn<F: Future<Output: Send> + Send + 'static>(
        &self,
        future: F,
    ) -> JoinHandle<F::Output> {
        start(
            self.1.clone(),
            future,
            |it| self.0.spawn(it),
            JoinHandle::abort_handle,
        )
    }
}

pub(crate) struct JoinSet<T>(task::JoinSet<T>);

impl<T: Send + 'static> JoinSet<T> {
    pub(crate) fn new() -> Self {
        Self(task::JoinSet::new())
    }

    #[track_caller]
    pub(crate) fn spawn(
        &mut self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> AbortHandle {
        start(
            Process::current(),
            future,
            |it| self.0.spawn(it),
            AbortHandle::clone,
        )
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

#[track_caller]
fn start<F, H>(
    process: Option<Arc<Process>>,
    future: F,
    spawn: impl FnOnce(Hosted<F>) -> H,
    abort: fn(&H) -> AbortHandle,
) -> H {
    let origin = Location::caller();
    let task = process.map(|it| it.task(origin));
    let handle = spawn(Hosted {
        future: Some(future),
        is_new: true,
        listed: task.clone().map(Listed),
    });
    if let Some(task) = task {
        lock(&task.process.world.strays).explained += 1;
        let abort = task.abort.get_or_init(|| abort(&handle));
        if !task.process.is_alive() {
            abort.abort();
        }
    }
    handle
}

impl Process {
    /// Runs a future as a part of this process, in the task of the caller.
    pub(crate) fn run<F: Future>(self: Arc<Self>, future: F) -> impl Future<Output = F::Output> {
        Hosted {
            future: Some(future),
            is_new: false,
            listed: Some(Listed(self.task(Location::caller()))),
        }
    }

    fn task(self: Arc<Self>, origin: &'static Location<'static>) -> Arc<Task> {
        let task = Arc::new(Task {
            id: self.world.next_id(),
            process: self,
            origin,
            waker: AtomicWaker::new(),
            abort: OnceLock::new(),
            is_woken: false.into(),
        });
        lock(&task.process.tasks).insert(task.id, Arc::clone(&task));
        task
    }
}

pin_project_lite::pin_project! {
    struct Hosted<F> {
        #[pin]
        future: Option<F>,
        is_new: bool,
        listed: Option<Listed>,
    }

    impl<F> PinnedDrop for Hosted<F> {
        fn drop(this: Pin<&mut Self>) {
            // Destructors belong to the process too. After a crash, the tasks that they start never run.
            let mut this = this.project();
            if let Some(Listed(task)) = this.listed {
                task.process.execute(|| this.future.set(None));
            }
        }
    }
}

impl<F: Future> Future for Hosted<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let future = this
            .future
            .as_pin_mut()
            .expect("only the destructor takes the future");
        let Some(Listed(task)) = this.listed else {
            return future.poll(cx);
        };
        task.waker.register(cx.waker());
        // tokio would begin tasks in the order in which they were started, which several workers do not.
        if std::mem::take(this.is_new) {
            task.wake_by_ref();
            return Poll::Pending;
        }
        if task.process.is_frozen() {
            return Poll::Pending;
        }
        task.process
            .execute(|| future.poll(&mut Context::from_waker(&Arc::clone(task).into())))
    }
}

/// Keeps a task in the list of its process.
struct Listed(Arc<Task>);

impl Drop for Listed {
    fn drop(&mut self) {
        // Wakers that outlive the task no longer queue it.
        self.0.is_woken.store(true, Ordering::Relaxed);
        lock(&self.0.process.tasks).remove(&self.0.id);
    }
}
