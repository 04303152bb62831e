//! The services in a server's hello, as the server announces them and as the client looks them up.
//!
//! If the client has the same schema of a service, it encodes calls as postcard and names methods by number.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use crate::{
    method::{Fingerprint, MethodDescriptor, ServiceDescriptor},
    wire::{
        Hello, MethodRef,
        limits::{MAX_HEAD_BYTES, MAX_HELLO_SERVICES},
        method_number, numbered_method,
    },
};

/// Services that a server announces to every client.
#[derive(Clone, Default)]
pub struct Services(Arc<Announced>);

#[derive(Default)]
struct Announced {
    services: Vec<&'static ServiceDescriptor>,
    names: Vec<(String, Fingerprint)>,
}

impl Services {
    /// Announces `services`.
    ///
    /// Services that do not fit into a hello are left out, and this is logged. Clients call them by path, encoded as protobuf.
    pub fn new(services: impl IntoIterator<Item = &'static ServiceDescriptor>) -> Self {
        let mut hello = Hello::default();
        let (services, left_out): (Vec<_>, Vec<_>) = services
            .into_iter()
            .partition(|service| hello.add_service(service.name, service.fingerprint()));
        if let Some(first) = left_out.first() {
            tracing::warn!(
                left_out = left_out.len(),
                first = first.name,
                limit = MAX_HELLO_SERVICES,
                limit_bytes = MAX_HEAD_BYTES,
                "clients are not told of all services (`MAX_HELLO_SERVICES`): the others are called as protobuf, which is slower than \
                 postcard; serve them from another endpoint to avoid that",
            );
        }
        Self(Arc::new(Announced {
            services,
            names: hello.services,
        }))
    }

    /// Returns the names and fingerprints for a hello.
    pub(super) fn names(&self) -> Vec<(String, Fingerprint)> {
        self.0.names.clone()
    }

    /// Returns the method with this number.
    pub(super) fn method(&self, number: u32) -> Option<&'static MethodDescriptor> {
        let (service, method) = numbered_method(number);
        self.0.services.get(service)?.methods.get(method)
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.names.iter().map(|(name, _)| name))
            .finish()
    }
}

/// Services of the server, as the client received them in the hello.
pub(super) struct RemoteServices {
    /// Name, fingerprint and index in the hello, ordered by name.
    services: Vec<(String, Fingerprint, usize)>,
    /// Results of previous lookups. Most clients call few services.
    cache: [OnceLock<Cached>; CACHE_SIZE],
}

/// Result of the lookup of one service.
struct Cached {
    /// Address of the client's descriptor, which identifies the service.
    address: usize,
    /// Index of the service in the hello, if the server has the service with the same schema.
    index: Option<usize>,
}

/// Number of services that are found without a search.
const CACHE_SIZE: usize = 8;

impl RemoteServices {
    pub(super) fn new(services: Vec<(String, Fingerprint)>) -> Self {
        let mut services: Vec<_> = services
            .into_iter()
            .enumerate()
            .map(|(index, (name, fingerprint))| (name, fingerprint, index))
            .collect();
        services.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        Self {
            services,
            cache: Default::default(),
        }
    }

    /// Returns whether the server has this service with the same schema.
    #[inline]
    pub(super) fn has(&self, service: &'static ServiceDescriptor) -> bool {
        self.index(service).is_some()
    }

    /// Returns the reference to a method for the head of a request: its number if the schemas are equal, otherwise its path.
    #[inline]
    pub(super) fn method_ref(&self, method: &'static MethodDescriptor) -> MethodRef<'static> {
        self.index(method.service())
            .and_then(|service| method_number(service, method.index))
            .map_or(MethodRef::Path(method.path), MethodRef::Number)
    }

    #[inline]
    fn index(&self, service: &'static ServiceDescriptor) -> Option<usize> {
        let address = std::ptr::from_ref(service).addr();
        for cached in &self.cache {
            match cached.get() {
                Some(cached) if cached.address == address => return cached.index,
                Some(_) => {}
                None => {
                    let index = self.search(service);
                    // Another thread may have filled this entry with another service. The next call then searches again.
                    let _ = cached.set(Cached { address, index });
                    return index;
                }
            }
        }
        self.search(service)
    }

    #[cold]
    fn search(&self, service: &'static ServiceDescriptor) -> Option<usize> {
        let at = self
            .services
            .binary_search_by(|(name, ..)| name.as_str().cmp(service.name))
            .ok()?;
        let (_, fingerprint, index) = &self.services[at];
        (*fingerprint == service.fingerprint()).then_some(*index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{QuickService, echo};

    #[test]
    fn both_sides_number_methods_alike() {
        let local = Services::new([QuickService::descriptor(), echo()]);
        let remote = RemoteServices::new(local.names());
        for method in echo().methods {
            let MethodRef::Number(number) = remote.method_ref(method) else {
                panic!("{} has no number", method.path);
            };
            assert_eq!(local.method(number).unwrap().path, method.path);
        }
        assert!(local.method(u32::MAX).is_none());
        assert!(local.method(255).is_none());
    }

    #[test]
    fn a_service_with_another_schema_is_called_by_path() {
        let method = &echo().methods[0];
        for services in [vec![], vec![(echo().name.to_owned(), Fingerprint([1; 16]))]] {
            let remote = RemoteServices::new(services);
            assert!(!remote.has(echo()));
            assert_eq!(remote.method_ref(method), MethodRef::Path(method.path));
        }
    }
}
