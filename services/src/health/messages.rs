//! Messages of `grpc.health.v1`, with the names, tags and numbers of `health.proto`.

use std::collections::HashMap;

use blixard_rpc::message;

/// Selects the service whose health is requested.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthCheckRequest {
    /// Full name of the service, such as `demo.v1.Greeter`. Empty for the whole server.
    #[tag(1)]
    pub service: String,
}

impl HealthCheckRequest {
    /// Returns a request for the service with this full name.
    pub fn of(service: impl Into<String>) -> Self {
        Self {
            service: service.into(),
        }
    }

    /// Returns a request for the whole server.
    #[must_use]
    pub fn whole_server() -> Self {
        Self::default()
    }
}

/// Health of a service or of the whole server.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthCheckResponse {
    /// Whether the service accepts calls.
    #[tag(1)]
    pub status: ServingStatus,
}

/// Serving status of a service or of the whole server.
#[message]
#[within(HealthCheckResponse)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServingStatus {
    /// The status was not set.
    Unknown = 0,
    /// The service accepts calls.
    Serving = 1,
    /// The service does not accept calls, because it is starting, failing or shutting down.
    NotServing = 2,
    /// The server does not know the service. Only `Watch` returns this status.
    ServiceUnknown = 3,
    /// A status that this version does not know.
    #[unknown]
    Other(i32),
}

/// Requests the health of all services.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthListRequest {}

/// Health of all services.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthListResponse {
    /// Status of each service, by full service name. The empty name stands for the whole server.
    #[tag(1)]
    pub statuses: HashMap<String, HealthCheckResponse>,
}
