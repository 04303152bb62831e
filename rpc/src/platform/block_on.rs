//! [`block_on`]: runs a future in programs that have no runtime.

use std::{future::pending, sync::OnceLock, thread};

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Runs `future` to completion on the current thread, in a new tokio runtime with tasks, timers and sockets.
///
/// This function is meant for tests and small programs, which then need no direct dependency on tokio. A server under load should run on a
/// multi-threaded tokio runtime instead.
///
/// The runtime ends with the future, and so do its connections. To connect once and call many times,
/// use [`Connecting::blocking`](crate::setup::Connecting::blocking).
///
/// ```
/// use blixard_rpc::{Channel, Memory, Result, Router, iroh_service};
///
/// #[iroh_service(package = "demo.v1")]
/// trait Greeter {
///     async fn greet(&self, name: String) -> Result<String>;
/// }
///
/// struct MyGreeter;
///
/// impl Greeter for MyGreeter {
///     async fn greet(&self, name: String) -> Result<String> {
///         Ok(format!("Hello, {name}!"))
///     }
/// }
///
/// let router = Router::new().add(GreeterServer::new(MyGreeter));
/// let client = GreeterClient::new(Channel::new(Memory::new(router)));
/// let greeting = blixard_rpc::block_on(client.greet("Ada".into()));
/// assert_eq!(greeting.unwrap(), "Hello, Ada!");
/// ```
///
/// # Panics
/// Panics if it is called inside a tokio runtime, which must not be blocked, or if the system has no resources for a new runtime.
pub fn block_on<F: Future>(future: F) -> F::Output {
    match SHARED.get() {
        Some(runtime) => runtime.block_on(future),
        None => new_runtime().block_on(future),
    }
}

/// Returns the runtime of a background thread, which [`block_on`] uses from now on.
pub(crate) fn shared_runtime() -> &'static Handle {
    SHARED.get_or_init(|| {
        let runtime = new_runtime();
        let handle = runtime.handle().clone();
        thread::Builder::new()
            .name("blixard-rpc".to_owned())
            .spawn(move || runtime.block_on(pending::<()>()))
            .expect("the system has resources for a thread");
        handle
    })
}

/// Returns whether the tasks of the current runtime go on while this thread blocks outside of a task.
#[allow(
    clippy::disallowed_methods,
    reason = "a browser has no runtime, and one thread"
)]
pub(crate) fn has_worker_threads() -> bool {
    Handle::try_current()
        .is_ok_and(|current| current.runtime_flavor() == RuntimeFlavor::MultiThread)
}

fn new_runtime() -> Runtime {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("the system has resources, such as file descriptors, for a runtime")
}

static SHARED: OnceLock<Handle> = OnceLock::new();
