//! Unused services, which show the cost of additional services in a router.

use std::sync::OnceLock;

use blixard_rpc::method::ServiceDescriptor;

use super::ours::BenchService;

/// Returns descriptors with different names, without end.
pub(crate) fn others() -> impl Iterator<Item = &'static ServiceDescriptor> {
    (0..).map(|number| {
        &*Box::leak(Box::new(ServiceDescriptor {
            name: format!("s{number}.v1.Other").leak(),
            fingerprint: OnceLock::new(),
            ..*BenchService::descriptor()
        }))
    })
}
