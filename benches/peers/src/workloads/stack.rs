//! Interface between stacks and workloads: a running server, and its clients.
//!
//! Each stack implements the calls as its own documentation recommends, independently of the measurement.

use std::{
    error::Error,
    future::{Future, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use tokio::time::Sleep;

use crate::{Outcome, net::Net};

/// Stack with a running server.
pub(crate) trait Stack: Sized + Send + Sync + 'static {
    /// Connection to the server, which callers clone.
    type Client: Client;

    /// Starts the server.
    fn start(net: Net) -> impl Future<Output = Outcome<Self>> + Send;

    /// Starts the server with authorization and metrics.
    fn start_layered(_: Net) -> impl Future<Output = Outcome<Self>> + Send {
        async { Err("the stack does not know its callers".into()) }
    }

    /// Opens a new connection.
    fn connect(&self) -> impl Future<Output = Outcome<Self::Client>> + Send;

    /// Returns the address of the server, for [`redirect`](Self::redirect).
    fn address(&self) -> Outcome<String> {
        Err(OWN_SERVER.into())
    }

    /// Directs new connections to another server.
    fn redirect(&mut self, _address: &str) -> Outcome<()> {
        Err(OWN_SERVER.into())
    }
}

const OWN_SERVER: &str = "the stack connects only to its own server";

/// Calls on a connection. A stack returns an error for calls that it does not support.
pub(crate) trait Client: Clone + Send + Sync + 'static {
    /// Returns the same bytes.
    fn echo(&self, payload: Bytes) -> impl Future<Output = Outcome<Bytes>> + Send;

    /// The same on the task of the connection, if the stack has that choice.
    fn echo_inline(&self, payload: Bytes) -> impl Future<Output = Outcome<Bytes>> + Send {
        self.echo(payload)
    }

    /// Calls a handler that computes for this number of microseconds, and returns the number.
    fn compute(&self, _micros: u64) -> impl Future<Output = Outcome<u64>> + Send {
        async { Err("the stack has no handlers that compute".into()) }
    }

    /// Sends the nested message, and checks the response.
    fn start(&self) -> impl Future<Output = Outcome<()>> + Send {
        async { Err("the stack carries only bytes".into()) }
    }

    /// Sends the nested message as a plain type of serde, which irpc and tarpc always do.
    fn start_with_serde(&self) -> impl Future<Output = Outcome<()>> + Send {
        self.start()
    }

    /// Uploads the payload. Returns the number of bytes that the server has received.
    fn upload(&self, payload: Bytes) -> impl Future<Output = Outcome<u64>> + Send;

    /// Downloads this number of bytes.
    fn download(&self, bytes: u64) -> impl Future<Output = Outcome<Bytes>> + Send;

    /// Reads a stream of `count` items. Returns the number of complete items.
    fn items(&self, count: u64) -> impl Future<Output = Outcome<u64>> + Send {
        let _ = count;
        async { Err(NO_STREAMS.into()) }
    }

    /// Reads a stream of `count` chunks. Returns the number of bytes.
    fn chunks(&self, count: u64) -> impl Future<Output = Outcome<usize>> + Send {
        let _ = count;
        async { Err(NO_STREAMS.into()) }
    }

    /// Writes a stream of `count` items. Returns the number of items that the server has received.
    fn collect(&self, count: u64) -> impl Future<Output = Outcome<u64>> + Send {
        let _ = count;
        async { Err(NO_STREAMS.into()) }
    }

    /// Writes a stream of chunks for `time`. Returns the number of bytes that the server has confirmed by then.
    fn pour(&self, time: Duration) -> impl Future<Output = Outcome<u64>> + Send {
        let _ = time;
        async { Err(NO_STREAMS.into()) }
    }

    /// Exchanges items on one call until `time` has passed. Sends each item after the response to the previous one. Returns the duration of
    /// each exchange.
    fn ping_pong(&self, time: Duration) -> impl Future<Output = Outcome<Vec<Duration>>> + Send {
        let _ = time;
        async { Err(NO_STREAMS.into()) }
    }
}

/// Adds the numbers that arrive before `end`.
pub(crate) async fn sum_until<E: Error + Send + Sync + 'static>(
    numbers: impl Stream<Item = Result<u64, E>>,
    end: Sleep,
) -> Outcome<u64> {
    let numbers = numbers.take_until(end);
    Ok(numbers.try_fold(0, |sum, it| ready(Ok(sum + it))).await?)
}

/// Error of stacks without streams.
const NO_STREAMS: &str = "the stack does not support streams";
