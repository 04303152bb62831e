//! Unused services, which show the cost of additional services in a router.

use blixard_rpc::schema::ServiceDescriptor;

use super::bench::BenchService;

/// Returns descriptors with different names, without end.
pub(crate) fn others() -> impl Iterator<Item = &'static ServiceDescriptor> {
    let methods = BenchService::descriptor().methods;
    (0..).map(move |number| {
        let name = format!("s{number}.v1.Other").leak();
        &*Box::leak(Box::new(ServiceDescriptor::new(name, "", methods)))
    })
}
