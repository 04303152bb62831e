//! [`block_on`]: runs a future in programs that have no runtime.

use std::{
    cell::RefCell,
    future::pending,
    sync::{Arc, OnceLock, Weak},
    thread,
};

use tokio::runtime::{Builder, Handle};

/// Runs `future` to completion on the current thread, in a new tokio runtime with tasks, timers and sockets.
///
/// This function is meant for tests and small programs, which then need no direct dependency on tokio. A server under load should run on a
/// multi-threaded tokio runtime instead.
///
/// The runtime ends with the future, unless a channel that was created in it still exists. The
/// runtime then continues on a background thread until the process ends, and later calls of this
/// function use it. A synchronous program can therefore connect once, and call from any thread.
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
    static KEPT: OnceLock<Handle> = OnceLock::new();
    if let Some(runtime) = KEPT.get() {
        return runtime.block_on(future);
    }
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("the system has resources, such as file descriptors, for a runtime");
    let users = Arc::new(());
    USERS.set(Arc::downgrade(&users));
    let output = runtime.block_on(future);
    if USERS.take().strong_count() > 1 {
        // If another thread was first, both runtimes continue.
        let _ = KEPT.set(runtime.handle().clone());
        thread::Builder::new()
            .name("blixard-rpc".to_owned())
            .spawn(move || runtime.block_on(pending::<()>()))
            .expect("the system has resources for a thread");
    }
    output
}

/// Keeps the runtime of the surrounding [`block_on`] alive, if this value outlives that call.
#[derive(Debug)]
pub(crate) struct RuntimeUser {
    _counted: Option<Arc<()>>,
}

impl Default for RuntimeUser {
    fn default() -> Self {
        Self {
            _counted: USERS.with_borrow(Weak::upgrade),
        }
    }
}

thread_local! {
    static USERS: RefCell<Weak<()>> = const { RefCell::new(Weak::new()) };
}
