//! blixard-rpc, tonic and tarpc over a Unix socket.

use std::{fs, marker::PhantomData};

use crate::{Outcome, driver::process, net::Net, workloads::Stack};

/// A stack that also runs on a Unix socket.
pub(crate) trait OnSocket: Stack {
    fn listen(path: &str) -> impl Future<Output = Outcome<()>> + Send;

    fn dial(path: &str) -> impl Future<Output = Outcome<Self::Client>> + Send;
}

/// The server takes one connection.
pub(crate) struct Unix<S> {
    path: String,
    stack: PhantomData<S>,
}

impl<S: OnSocket> Stack for Unix<S> {
    type Client = S::Client;

    async fn start(_: Net) -> Outcome<Self> {
        let path = process::socket_path();
        S::listen(&path).await?;
        Ok(Self {
            path,
            stack: PhantomData,
        })
    }

    fn address(&self) -> Outcome<String> {
        Ok(self.path.clone())
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        Ok(fs::remove_file(std::mem::replace(
            &mut self.path,
            address.to_owned(),
        ))?)
    }

    async fn connect(&self) -> Outcome<S::Client> {
        let client = S::dial(&self.path).await?;
        // The server process exits without a shutdown.
        fs::remove_file(&self.path)?;
        Ok(client)
    }
}
