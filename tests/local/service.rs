//! The service of the tests and of their other process.

use std::{future::pending, process};

use blixard_rpc::{Context, Result, Streaming, iroh_service, serve, setup::Serve};

#[iroh_service(package = "local.v1")]
pub(crate) trait Worker {
    async fn process(&self) -> Result<u32>;
    async fn caller(&self, cx: &Context) -> Result<String>;
    async fn echo(&self, text: String) -> Result<String>;
    async fn print(&self, text: String) -> Result<()>;
    async fn exit(&self, code: i32) -> Result<()>;
    /// Sends the id of the process, and never ends.
    async fn watch(&self) -> Result<Streaming<u32>>;
}

pub(crate) struct Handler;

impl Worker for Handler {
    async fn process(&self) -> Result<u32> {
        Ok(process::id())
    }

    async fn caller(&self, cx: &Context) -> Result<String> {
        Ok(cx.peer().to_string())
    }

    async fn echo(&self, text: String) -> Result<String> {
        Ok(text)
    }

    async fn print(&self, text: String) -> Result<()> {
        println!("{text}");
        Ok(())
    }

    async fn exit(&self, code: i32) -> Result<()> {
        process::exit(code)
    }

    async fn watch(&self) -> Result<Streaming<u32>> {
        let (sender, items) = Streaming::channel(1);
        tokio::spawn(async move {
            let _ = sender.send(process::id()).await;
            pending::<()>().await;
        });
        Ok(items)
    }
}

pub(crate) fn server() -> Serve {
    serve(WorkerServer::new(Handler))
}
