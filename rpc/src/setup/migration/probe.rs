//! Probes a destination with gRPC's health check. Every server answers it, if only with the status that the service is not implemented.

use std::{sync::Arc, time::Duration};

use super::gate::carried_by;
use crate::{
    CallOptions,
    call::{Dispatch, connection::Answer},
    iroh_service, message,
    message::{Code, Result, Status},
    platform::Instant,
};

/// The part of gRPC's health service that is used here.
#[iroh_service(package = "grpc.health.v1")]
pub(super) trait Health {
    /// Returns the health of the whole server. The call is critical, so that it does not wait for the server's limit of concurrent calls.
    #[rpc(idempotent, priority = "critical")]
    async fn check(&self, request: HealthCheckRequest) -> Result<HealthCheckResponse>;
}

/// The request names no service, and therefore refers to the whole server.
#[message]
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HealthCheckRequest {}

#[message]
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HealthCheckResponse {
    /// Numeric value of a `ServingStatus`.
    status: u32,
}

/// The server accepts no calls, because it is starting, shutting down or broken.
const NOT_SERVING: u32 = 2;

/// Returns whether the health service of a router reports that the server serves. A router without that service always does.
#[cfg(feature = "monitor")]
pub(crate) async fn is_serving(router: crate::server::Router) -> bool {
    const SERVING: u32 = 1;
    let options = CallOptions::new()
        .deadline(Duration::from_secs(1))
        .unclaimed();
    match HealthClient::new(router)
        .with(options)
        .check(HealthCheckRequest {})
        .await
    {
        Ok(health) => health.status == SERVING,
        Err(status) => status.code() == Code::Unimplemented,
    }
}

/// Sends a health check, and waits for at most `timeout`.
pub(crate) async fn probe(
    destination: impl Dispatch,
    options: CallOptions,
    timeout: Duration,
) -> Answer {
    // A probe asks for no comparison of schemas. gRPC defines its messages, which servers declare in various ways, and a refusal would
    // pass for the answer of a healthy server.
    let options = options.deadline(timeout).unclaimed();
    let (client, began) = (
        HealthClient::new(Arc::new(destination)).with(options),
        Instant::now(),
    );
    match client.check(HealthCheckRequest {}).await {
        Ok(HealthCheckResponse {
            status: NOT_SERVING,
        }) => Answer::Bad(Status::unavailable(
            "the server reports that it is not serving",
        )),
        Ok(_) => Answer::Serving(began.elapsed()),
        Err(status) => match status.code() {
            Code::DeadlineExceeded if began.elapsed() >= timeout => Answer::Missing,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
                if carried_by(&status).is_none() =>
            {
                Answer::Bad(status)
            }
            Code::Unimplemented
            | Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated => Answer::Alive(began.elapsed()),
            // Such as a limit of the server. The next probe may get a report.
            _ => Answer::Serving(began.elapsed()),
        },
    }
}
