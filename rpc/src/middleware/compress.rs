//! [`Channel::compress`]: enables compression for the calls of a client.

use std::sync::Arc;

use crate::{
    call::{Compression, Encoding, Request, Response, Wish},
    dispatch::{Channel, Dispatch, as_inner},
    status::Result,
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
        let compression = Compression::chosen(Some(self.encoding), Encoding::ALL.to_vec());
        match request
            .compression
            .as_ref()
            .map_or(Wish::Never, |it| it.requests.wish())
        {
            Wish::Never => {}
            // A caller that chooses for each message might exempt a later one.
            wish => compression.requests.set_wish(wish == Wish::Compressed),
        }
        request.compression = Some(Arc::new(compression));
        self.inner.dispatch(request)
    }

    as_inner!();
}
