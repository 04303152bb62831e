//! Makes calls with many callers on several channels. The modules `ours` and `stock` implement the calls.

use std::{
    any::Any,
    collections::BTreeMap,
    future::Future,
    io::{self, Read as _},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use tokio::{task::JoinSet, time::sleep};

/// Text of every request and every expected response.
pub(crate) const TEXT: &str = "a";

/// Deadline of a call, longer than any call takes. A call that hangs counts as failed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A client with a connection of its own.
pub(crate) trait Client: Send + Sync + Sized + 'static {
    /// Creates a client with default settings. It connects when it is first called.
    fn new(address: &str) -> Self;

    /// Calls `method` once. The caller keeps the returned stream open until the last call has ended.
    ///
    /// # Errors
    /// Returns the status of the call as text.
    fn call(&self, method: Method) -> impl Future<Output = Result<Held, String>> + Send;
}

/// An open stream, or nothing.
pub(crate) type Held = Option<Box<dyn Any + Send>>;

/// A method of the service.
#[derive(Clone, Copy)]
pub(crate) enum Method {
    Say,
    Slowly,
    Listen,
    Refuse,
}

/// State that all callers share.
struct CallerState {
    /// Whether callers must stop after their current call.
    stopped: bool,
    outcomes: BTreeMap<String, usize>,
    held: Vec<Box<dyn Any + Send>>,
}

/// Makes the load that the arguments describe, and prints its outcomes.
pub(crate) async fn run<C: Client>(plan: &[&str]) {
    let [method, address, channels, callers, calls] = plan else {
        panic!("the arguments are METHOD ADDRESS CHANNELS CALLERS CALLS");
    };
    let method = match *method {
        "Say" => Method::Say,
        "Slowly" => Method::Slowly,
        "Listen" => Method::Listen,
        "Refuse" => Method::Refuse,
        other => panic!("{other} is not a method of the service"),
    };
    let number = |text: &str| text.parse::<usize>().expect("a number");
    let calls = match number(calls) {
        0 => usize::MAX,
        calls => calls,
    };
    let shared = Arc::new(Mutex::new(CallerState {
        stopped: false,
        outcomes: BTreeMap::new(),
        held: Vec::new(),
    }));
    if calls == usize::MAX {
        stop_with_input(Arc::clone(&shared));
    }
    let mut first_calls = JoinSet::new();
    let mut all = JoinSet::new();
    for _ in 0..number(channels) {
        let client = Arc::new(C::new(address));
        for _ in 0..number(callers) {
            let (begun, has_begun) = tokio::sync::oneshot::channel();
            first_calls.spawn(has_begun);
            all.spawn(call_on(
                Arc::clone(&client),
                method,
                calls,
                Arc::clone(&shared),
                begun,
            ));
        }
    }
    while first_calls.join_next().await.is_some() {}
    println!("begun");
    while let Some(ended) = all.join_next().await {
        ended.expect("a caller does not panic");
    }
    for (outcome, count) in &shared.lock().expect("no caller panics").outcomes {
        println!("{count} {outcome}");
    }
}

/// Makes up to `calls` consecutive calls.
async fn call_on<C: Client>(
    client: Arc<C>,
    method: Method,
    calls: usize,
    shared: Arc<Mutex<CallerState>>,
    begun: tokio::sync::oneshot::Sender<()>,
) {
    let mut begun = Some(begun);
    let lock = || shared.lock().expect("no caller panics");
    for _ in 0..calls {
        if lock().stopped {
            return;
        }
        let ended = client.call(method).await;
        let has_failed = ended.is_err();
        {
            let mut shared = lock();
            let outcome = match ended {
                Ok(held) => {
                    shared.held.extend(held);
                    "ok".to_owned()
                }
                Err(error) => error.replace('\n', " "),
            };
            *shared.outcomes.entry(outcome).or_default() += 1;
        }
        if let Some(begun) = begun.take() {
            let _ = begun.send(());
        }
        if has_failed {
            sleep(AFTER_FAILURE).await;
        }
    }
}

/// Pause of a caller after a failed call. Without the pause one caller could report many failures of the same cause.
const AFTER_FAILURE: Duration = Duration::from_millis(20);

/// Stops all callers once the standard input is closed.
fn stop_with_input(shared: Arc<Mutex<CallerState>>) {
    thread::spawn(move || {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        shared.lock().expect("no caller panics").stopped = true;
    });
}
