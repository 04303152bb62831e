//! [`Servers`]: the started server of each transport, and their shutdown.

use std::time::Duration;

#[cfg(feature = "grpc")]
use super::grpc::ServedGrpc;
#[cfg(feature = "iroh")]
use super::iroh::ServedIroh;
#[cfg(feature = "iroh")]
use crate::transport::ClosePort;
#[cfg(feature = "grpc")]
use crate::transport::grpc::GrpcHandle;

pub(super) struct Servers {
    #[cfg(feature = "iroh")]
    pub(super) iroh: Option<(ServedIroh, ClosePort)>,
    #[cfg(feature = "grpc")]
    pub(super) grpc: Option<(ServedGrpc, GrpcHandle)>,
}

impl Servers {
    pub(super) async fn shutdown(self, grace: Duration) {
        tracing::info!(?grace, "shutting down; waiting for calls in flight");
        let iroh = async {
            #[cfg(feature = "iroh")]
            if let Some((served, _)) = &self.iroh {
                served.server.drain(grace).await;
            }
        };
        let grpc = async {
            #[cfg(feature = "grpc")]
            if let Some((_, handle)) = self.grpc {
                handle.shutdown(grace).await;
            }
        };
        tokio::join!(iroh, grpc);
        // The endpoint is closed last, because handlers of gRPC calls may use it.
        #[cfg(feature = "iroh")]
        if let Some((_served, close)) = self.iroh {
            close.await;
        }
        tracing::info!("stopped serving");
    }
}
