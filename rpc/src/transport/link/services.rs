//! The services in a server's hello, as the server announces them and as the client looks them up.
//!
//! If the client has the same schema of a service, it encodes calls as postcard and names methods by number.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use super::wire::{Hello, MethodRef, limits::MAX_HELLO_SERVICES, method_number, numbered_method};
use crate::message::{
    Fingerprint, MethodDescriptor, ServiceDescriptor,
    agreement::{ServiceId, service_id},
    limits::MAX_HEAD_BYTES,
};

/// Services that a server announces to every client.
#[derive(Clone, Default)]
pub struct Services(Arc<Announced>);

#[derive(Default)]
struct Announced {
    services: Vec<&'static ServiceDescriptor>,
    names: Vec<(String, Fingerprint)>,
    ids: Vec<ServiceId>,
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
            ids: services.iter().copied().map(service_id).collect(),
            services,
            names: hello.services,
        }))
    }

    /// Returns the names and fingerprints for a hello.
    pub(super) fn names(&self) -> Vec<(String, Fingerprint)> {
        self.0.names.clone()
    }

    /// Returns the ids of the services' types, in the order of [`names`](Self::names).
    pub(super) fn ids(&self) -> Vec<ServiceId> {
        self.0.ids.clone()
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
    /// Ids of the types, by the index in the hello.
    ids: Vec<ServiceId>,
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
    pub(super) fn new(services: Vec<(String, Fingerprint)>, ids: Vec<ServiceId>) -> Self {
        let mut services: Vec<_> = services
            .into_iter()
            .enumerate()
            .map(|(index, (name, fingerprint))| (name, fingerprint, index))
            .collect();
        services.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        Self {
            services,
            ids,
            cache: Default::default(),
        }
    }

    /// Returns whether the server has this service with the same schema.
    #[inline]
    pub(super) fn has(&self, service: &'static ServiceDescriptor) -> bool {
        self.index(service).is_some()
    }

    /// Returns whether the server reads postcard of this service, whatever the names of its fields.
    pub(super) fn has_fingerprint(&self, service: &'static ServiceDescriptor) -> bool {
        self.by_fingerprint(service).is_some()
    }

    /// Returns the reference to a method for the head of a request, or `None` if the schemas differ.
    #[inline]
    pub(super) fn method_ref(
        &self,
        method: &'static MethodDescriptor,
    ) -> Option<MethodRef<'static>> {
        let number = method_number(self.index(method.service())?, method.index);
        Some(number.map_or(MethodRef::Path(method.path), MethodRef::Number))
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
        // Without an id, the names of the fields may differ. The calls then carry their claims.
        let has_same_id = |index: &usize| self.ids.get(*index) == Some(&service_id(service));
        self.by_fingerprint(service).filter(has_same_id)
    }

    fn by_fingerprint(&self, service: &'static ServiceDescriptor) -> Option<usize> {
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
        let remote = RemoteServices::new(local.names(), local.ids());
        for method in echo().methods {
            let Some(MethodRef::Number(number)) = remote.method_ref(method) else {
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
        let with = |fingerprint| vec![(echo().name.to_owned(), fingerprint)];
        for (services, ids) in [
            (vec![], vec![]),
            (with(Fingerprint([1; 16])), vec![]),
            (with(echo().fingerprint()), vec![[1; 8]]),
            (with(echo().fingerprint()), vec![]),
        ] {
            let remote = RemoteServices::new(services, ids);
            assert!(!remote.has(echo()));
            assert_eq!(remote.method_ref(method), None);
        }
    }
}
