//! [`HealthReports`]: serves the status held by a [`Reporter`].

use std::sync::Arc;

use blixard_rpc::{Result, Status, Streaming};
use futures_util::stream;
use tokio::sync::watch;

use super::{
    api::{Health, HealthServer},
    messages::{
        HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
        ServingStatus,
    },
    reporter::{self, Reporter},
};

/// Maximum number of services that `List` returns. `health.proto` allows servers to refuse larger lists; other gRPC
/// implementations use the same limit.
pub(crate) const MAX_LISTED: usize = 100;

/// Implementation of the health service. It returns the status held by a [`Reporter`].
#[derive(Clone, Debug)]
pub struct HealthReports(Arc<watch::Sender<reporter::Health>>);

impl Reporter {
    /// Returns the service, to be added to a router: `Router::new().add(reporter.server())`.
    ///
    /// The service does not keep the reporter alive.
    #[must_use]
    pub fn server(&self) -> HealthServer<HealthReports> {
        HealthServer::new(HealthReports(Arc::clone(self.health())))
    }
}

impl Health for HealthReports {
    async fn check(&self, request: HealthCheckRequest) -> Result<HealthCheckResponse> {
        let service = request.service;
        match self.0.borrow().of(&service) {
            Some(status) => Ok(HealthCheckResponse { status }),
            None => Err(Status::not_found(format!(
                "the health of the service {service:?} is not known"
            ))),
        }
    }

    async fn list(&self, _: HealthListRequest) -> Result<HealthListResponse> {
        let health = self.0.borrow();
        let all = health.all();
        if all.len() > MAX_LISTED {
            return Err(Status::resource_exhausted(format!(
                "{} services exceed the limit of {MAX_LISTED} for a list: use Check or Watch for single services",
                all.len()
            )));
        }
        let statuses = all
            .map(|(service, status)| (service.to_owned(), HealthCheckResponse { status }))
            .collect();
        Ok(HealthListResponse { statuses })
    }

    async fn watch(&self, request: HealthCheckRequest) -> Result<Streaming<HealthCheckResponse>> {
        let watching = Watching {
            health: self.0.subscribe(),
            service: request.service,
            last: None,
        };
        Ok(
            Streaming::new(stream::unfold(watching, |mut watching| async {
                let status = watching.next().await?;
                Some((Ok(HealthCheckResponse { status }), watching))
            }))
            .until_shutdown(),
        )
    }
}

/// State of a `Watch` stream. It stores only the last delivered status, so a slow reader receives the latest status
/// and skips the changes in between.
struct Watching {
    health: watch::Receiver<reporter::Health>,
    service: String,
    last: Option<ServingStatus>,
}

impl Watching {
    async fn next(&mut self) -> Option<ServingStatus> {
        loop {
            let (status, is_final) = {
                let health = self.health.borrow_and_update();
                let status = health.of(&self.service);
                (
                    status.unwrap_or(ServingStatus::ServiceUnknown),
                    health.is_final(),
                )
            };
            if self.last != Some(status) {
                self.last = Some(status);
                return Some(status);
            }
            if is_final {
                return None;
            }
            // An error means that the reporter and all other handles are gone, so the status cannot change any more.
            self.health.changed().await.ok()?;
        }
    }
}
