//! Probes a side with gRPC's health check. Every server answers it, if only with the status that the service is not implemented.

use std::{sync::Arc, time::Duration};

use crate::{
    CallOptions,
    code::Code,
    dispatch::Dispatch,
    iroh_service, message,
    metadata::HEALTH_PROBE,
    platform::Instant,
    runner::gate::carried_by,
    status::{Result, Status},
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

/// Sends a health check. Returns the response time, or the reason why the side should not be used. Returns `None` if nothing arrived within
/// `timeout`.
pub(super) async fn check_health(
    side: impl Dispatch,
    timeout: Duration,
) -> Option<Result<Duration>> {
    let client = HealthClient::new(Arc::new(side)).with(options(timeout));
    let begin = Instant::now();
    Some(match client.check(HealthCheckRequest {}).await {
        Ok(HealthCheckResponse {
            status: NOT_SERVING,
        }) => Err(Status::unavailable(
            "the server reports that it is not serving",
        )),
        Ok(_) => Ok(begin.elapsed()),
        Err(status) => match status.code() {
            Code::DeadlineExceeded if begin.elapsed() >= timeout => return None,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
                if carried_by(&status).is_none() =>
            {
                Err(status)
            }
            // The server answers, although it does not offer the health service, or not to this client.
            _ => Ok(begin.elapsed()),
        },
    })
}

/// Returns whether a member of a group is serving, or `None` if it does not tell this client.
pub(crate) async fn is_serving(member: impl Dispatch + Clone) -> Option<bool> {
    let options = options(MEMBER_TIMEOUT).metadata(HEALTH_PROBE, "1");
    match HealthClient::new(member)
        .with(options)
        .check(HealthCheckRequest {})
        .await
    {
        Ok(answer) => Some(answer.status != NOT_SERVING),
        Err(status) => match status.code() {
            Code::Unimplemented
            | Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated => None,
            Code::Unavailable | Code::DeadlineExceeded => Some(carried_by(&status).is_some()),
            _ => Some(true),
        },
    }
}

/// A probe asks for no comparison of schemas. gRPC defines its messages, which servers declare in
/// various ways, and a refusal would pass for the answer of a healthy server.
fn options(timeout: Duration) -> CallOptions {
    CallOptions::new().deadline(timeout).unclaimed()
}

const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);
