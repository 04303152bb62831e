//! [`ServerPlan`]: the settings of a server, their defaults and their precedence.

use std::time::Duration;

#[cfg(feature = "grpc")]
use super::grpc::GrpcPlan;
#[cfg(feature = "iroh")]
use super::iroh::IrohPlan;
use super::{error::BindError, service_runner::ServiceRunner};
use crate::{
    call::GRACE,
    server::Router,
    setup::migration::{Migration, Mode, Transport},
};

/// The settings of a server. `serve` and configuration files fill it. A field is `None` unless the program or the file has set it.
#[derive(Default)]
pub(crate) struct ServerPlan {
    pub(crate) router: Router,
    pub(crate) mode: Option<Mode>,
    pub(crate) migration: Option<Migration>,
    pub(crate) reflection: Option<bool>,
    pub(crate) grace: Option<Duration>,
    pub(crate) max_silence: Option<Duration>,
    #[cfg(feature = "iroh")]
    pub(crate) iroh: IrohPlan,
    #[cfg(feature = "grpc")]
    pub(crate) grpc: GrpcPlan,
}

impl ServerPlan {
    pub(crate) fn new(router: Router) -> Self {
        Self {
            router,
            ..Self::default()
        }
    }

    /// Checks the migration, reads the key, and opens the sockets.
    pub(crate) async fn bind(mut self) -> Result<ServiceRunner, BindError> {
        let mode = self.mode();
        #[cfg(feature = "grpc-connect")]
        if self.grpc.routes.is_some() && !mode.serves(Transport::Grpc) {
            let advice = "web routes need an address for HTTP: add `.grpc(\"127.0.0.1:8080\")`";
            return Err(crate::Status::invalid_argument(advice).into());
        }
        let mut runner = ServiceRunner::new(self.take_router(), mode);
        runner.grace = self.grace.unwrap_or(GRACE);
        runner.gates.is_enforced = self.migration.is_some();
        runner.gates.migration = self.migration.unwrap_or_default();
        runner.gates.check()?;
        let has_iroh = mode.serves(Transport::Iroh);
        #[cfg(feature = "grpc")]
        if mode.serves(Transport::Grpc) {
            runner.grpc = Some(self.grpc.bind(has_iroh, runner.grace, &runner.stop).await?);
        }
        #[cfg(feature = "iroh")]
        if has_iroh {
            runner.iroh = Some(self.iroh.bind().await?);
        }
        Ok(runner)
    }

    /// Returns the transports. A server that names a way to serve gRPC serves iroh only if it asks for that, so that it does not appear on
    /// the network because some crate has enabled the feature `iroh`.
    fn mode(&self) -> Mode {
        #[cfg(not(feature = "grpc"))]
        let implied = Mode::Iroh;
        #[cfg(not(feature = "iroh"))]
        let implied = Mode::Grpc;
        #[cfg(all(feature = "iroh", feature = "grpc"))]
        let implied = if !self.grpc.is_configured() {
            Mode::Iroh
        } else if self.iroh.is_configured()
            || (self.migration.is_some() && self.grpc.address.is_some())
        {
            Mode::Dual
        } else {
            Mode::Grpc
        };
        self.mode.unwrap_or(implied)
    }

    /// Returns the router with the settings of the plan. Each of them replaces only the same setting of the router.
    fn take_router(&mut self) -> Router {
        let mut router = std::mem::take(&mut self.router);
        // A fallback answers reflection itself.
        if self.reflection.unwrap_or_else(|| !router.has_fallback()) && !router.has_reflection() {
            router = router.partial_reflection();
        }
        router.max_silence = self.max_silence.or(router.max_silence);
        #[cfg(feature = "iroh")]
        if let Some(network) = &self.iroh.network {
            router.max_silence = router.max_silence.or_else(|| network.max_silence());
        }
        router
    }
}
