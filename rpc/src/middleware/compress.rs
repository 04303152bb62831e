//! [`Channel::compress`]: enables compression for the calls of a client.

use crate::{
    call::{Channel, Dispatch, Encoding, Request, Response},
    message::Result,
};

impl Channel {
    /// Compresses the requests that become smaller, and accepts the responses of a
    /// [router that compresses](crate::Router::compress). Limits apply to the decompressed size.
    ///
    /// Over iroh, a server without this feature receives plain messages. A gRPC server must know the encoding.
    ///
    /// The size of a compressed message can reveal a secret that stands beside text of an attacker. Exempt
    /// such calls with [`CallOptions::compress`](crate::CallOptions::compress).
    #[must_use]
    pub fn compress(self, encoding: Encoding) -> Self {
        Self::new(Compressed {
            inner: self,
            encoding,
        })
    }
}

struct Compressed {
    inner: Channel,
    encoding: Encoding,
}

impl Dispatch for Compressed {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        request
            .compression
            .get_or_insert_default()
            .choose(self.encoding);
        self.inner.dispatch(request)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
