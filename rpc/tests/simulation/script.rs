//! A service whose handlers a trial writes itself.

use std::sync::Arc;

use blixard_rpc::{BoxFuture, Context, Result, Streaming, iroh_service};

use crate::{ledger::Ledger, service::Worker};

#[iroh_service]
pub trait Scripted {
    async fn ask(&self, cx: &Context, text: String) -> Result<String>;
    async fn talk(&self, cx: &Context, texts: Streaming<String>) -> Result<Streaming<String>>;
}

pub type Script = Arc<
    dyn Fn(Context, Streaming<String>) -> BoxFuture<'static, Result<Streaming<String>>>
        + Send
        + Sync,
>;

impl Ledger {
    /// Sets the handler of both methods on all nodes.
    pub fn script<F>(
        &self,
        script: impl FnOnce(Context, Streaming<String>) -> F + Clone + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<Streaming<String>>> + Send + 'static,
    {
        self.facts().script = Some(Arc::new(move |cx, texts| {
            Box::pin(script.clone()(cx, texts))
        }));
    }
}

impl Scripted for Worker {
    async fn ask(&self, cx: &Context, text: String) -> Result<String> {
        Ok(self
            .talk(cx, Streaming::from_iter([text]))
            .await?
            .collect()
            .await?
            .concat())
    }

    async fn talk(&self, cx: &Context, texts: Streaming<String>) -> Result<Streaming<String>> {
        let script = self.0.facts().script.clone();
        script.unwrap()(cx.clone(), texts).await
    }
}
