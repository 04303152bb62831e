//! [`Compression`]: lets a client choose for each message whether it is compressed.

use std::{fmt, sync::Arc};

use crate::{
    call::{Compression as Messages, Dispatch, Layer, Request, Response},
    message::Result,
};

/// Chooses whether each request is compressed, and reports whether a response was compressed.
///
/// Wrap a channel with this layer. The channel needs an encoding, set with
/// [`Channel::compress`](crate::Channel::compress). Without an encoding, requests are not compressed. Handlers have the same methods in their [`Context`](crate::Context).
///
/// All calls through a layer share one choice. For concurrent calls with different choices, create a layer for each; layers and clones of a
/// channel are cheap.
///
/// ```
/// # use blixard_rpc::{Channel, Layer, Result, iroh_service, transport::grpc::Compression};
/// # #[iroh_service(package = "doc.v1")]
/// # trait Notes { async fn keep(&self, note: String) -> Result<()>; }
/// # async fn run(channel: Channel) -> Result<()> {
/// let compression = Compression::new();
/// let notes = NotesClient::new(compression.layer(channel));
/// compression.compress_request(false);
/// notes.keep("a secret".into()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Compression(Arc<Messages>);

impl Compression {
    /// Creates a layer without a choice. The channel then compresses the requests that become smaller.
    #[must_use]
    pub fn new() -> Self {
        let messages = Messages::default();
        messages.requests.announce();
        Self(Arc::new(messages))
    }

    /// Sets whether subsequent requests are compressed, regardless of their size.
    ///
    /// For a stream of requests, call this method within the stream, directly before the item is returned. A task that feeds a
    /// [`Streaming::spawn`](crate::Streaming::spawn) runs ahead of the transmission, so it can only choose for the whole stream.
    pub fn compress_request(&self, compress: bool) {
        self.0.requests.set_choice(compress);
    }

    /// Returns whether the last response was compressed. For a stream of responses, this is the response that was read last.
    #[must_use]
    pub fn response_was_compressed(&self) -> bool {
        self.0.responses.arrived()
    }
}

impl Default for Compression {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compression").finish_non_exhaustive()
    }
}

impl Layer for Compression {
    type Dispatch<D: Dispatch> = Compressing<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Compressing<D> {
        Compressing {
            inner,
            compression: self.clone(),
        }
    }
}

/// A [`Dispatch`] whose caller chooses which messages are compressed. Created by [`Compression`].
#[derive(Clone, Debug)]
pub struct Compressing<D> {
    inner: D,
    compression: Compression,
}

impl<D: Dispatch> Dispatch for Compressing<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        // Reset for every call, since transports without compression do not set the flag.
        self.compression.0.responses.set_arrived(false, 0);
        request.compression = Some(Arc::clone(&self.compression.0));
        self.inner.dispatch(request)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
