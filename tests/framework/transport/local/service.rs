//! The service of the tests and of their other process.

use std::{
    future::pending,
    process,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    thread,
    time::Duration,
};

use blixard_rpc::{Context, Result, Streaming, iroh_service, serve, setup::Serve};

#[iroh_service(package = "local.v1")]
pub(crate) trait Worker {
    async fn process(&self) -> Result<u32>;
    async fn caller(&self, cx: &Context) -> Result<String>;
    async fn echo(&self, text: String) -> Result<String>;
    async fn print(&self, text: String) -> Result<()>;
    async fn exit(&self, code: i32) -> Result<()>;
    /// Blocks the thread of its runtime.
    async fn block(&self, time: Duration) -> Result<()>;
    /// Blocks the only thread for blocking work, and returns at once.
    async fn occupy(&self) -> Result<()>;
    #[rpc(oneway)]
    async fn note(&self);
    /// Returns the number of notes since the last call.
    async fn notes(&self) -> Result<u32>;
    /// Sends the id of the process, and never ends.
    async fn watch(&self) -> Result<Streaming<u32>>;
}

pub(crate) struct Handler;

static NOTES: AtomicU32 = AtomicU32::new(0);

impl Worker for Handler {
    async fn block(&self, time: Duration) -> Result<()> {
        thread::sleep(time);
        Ok(())
    }

    async fn occupy(&self) -> Result<()> {
        tokio::task::spawn_blocking(|| thread::sleep(Duration::from_secs(3600)));
        Ok(())
    }

    async fn note(&self) {
        NOTES.fetch_add(1, SeqCst);
    }

    async fn notes(&self) -> Result<u32> {
        Ok(NOTES.swap(0, SeqCst))
    }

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
        let (sender, items) = Streaming::strict_channel(1);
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
