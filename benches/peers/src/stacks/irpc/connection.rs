//! The few lines of irpc-iroh that the benchmark needs.
//!
//! The crate itself would enable iroh's port mapping for the whole workspace. This client takes no
//! lock, while the lazy client of irpc-iroh takes one per call.

use std::io;

use futures_util::future::BoxFuture;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use irpc::{
    RequestError,
    rpc::{MAX_MESSAGE_SIZE, RemoteConnection},
    util::AsyncReadVarintExt,
};
use serde::de::DeserializeOwned;

use crate::Outcome;

/// iroh connection for irpc.
#[derive(Clone, Debug)]
pub(super) struct Remote(pub Connection);

impl RemoteConnection for Remote {
    fn clone_boxed(&self) -> Box<dyn RemoteConnection> {
        Box::new(self.clone())
    }

    fn open_bi(&self) -> BoxFuture<'static, Result<(SendStream, RecvStream), RequestError>> {
        let connection = self.0.clone();
        Box::pin(async move { Ok(connection.open_bi().await?) })
    }

    fn zero_rtt_rejected(&self) -> BoxFuture<'static, bool> {
        Box::pin(async { false })
    }
}

/// Reads the request of a new stream, like irpc-iroh.
pub(super) async fn read_request<R: DeserializeOwned>(recv: &mut RecvStream) -> Outcome<R> {
    let size = recv
        .read_varint_u64()
        .await?
        .ok_or("the stream contains no request")?;
    if size > MAX_MESSAGE_SIZE {
        return Err("the request is too large".into());
    }
    let mut buffer = vec![0; usize::try_from(size)?];
    recv.read_exact(&mut buffer).await?;
    postcard::from_bytes(&buffer).map_err(|error| io::Error::other(error).into())
}

/// Capacity of irpc's channels within a process. It has no effect over a network.
pub(super) const QUEUE: usize = 64;
