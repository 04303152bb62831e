//! Adds reflection to a [`Router`].

use std::sync::Arc;

use super::{
    answers::{Answers, State, Undescribed},
    api::{V1AlphaServer, V1AlphaService, V1Server, V1Service},
    files::Files,
};
use crate::{
    encoding::{SchemaError, partition},
    message::{ServiceDescriptor, file_descriptor_set},
    platform::text::OneLine,
    server::Router,
};

impl Router {
    /// Adds gRPC server reflection, so that clients can list the services of this router and read their message types. The reflection
    /// describes itself and all services that were added before this call. Both `grpc.reflection.v1` and `v1alpha` are served. A second
    /// call replaces the reflection. If tonic's reflection was added with `add_tonic`, it answers first, and both lists are joined.
    ///
    /// The reflection services are ordinary services. Layers receive their calls and can restrict access. A
    /// [`MigrationStrategy`](crate::runner::MigrationStrategy) can select the transports that serve them.
    ///
    /// # Errors
    /// Returns an error if two types of a package have the same name, or if the descriptor set of a service does not match the service.
    /// [`partial_reflection`](Self::partial_reflection) describes the other services in that case.
    ///
    /// # Panics
    /// Panics if the router has another implementation of reflection.
    #[track_caller]
    pub fn reflection(self) -> Result<Self, SchemaError> {
        let (router, undescribed) = self.reflect();
        match undescribed.into_iter().next() {
            Some((_, error)) => Err(error),
            None => Ok(router),
        }
    }

    /// Adds [reflection](Self::reflection) even if some services cannot be described.
    ///
    /// Such a service is still listed and served. The reason is logged, and is the answer to clients
    /// that ask for its schema. If two services have different types with the same name, the first
    /// service in alphabetical order is described.
    ///
    /// # Panics
    /// Panics if the router has another implementation of reflection.
    #[must_use]
    #[track_caller]
    pub fn partial_reflection(self) -> Self {
        let (router, undescribed) = self.reflect();
        for (service, error) in undescribed {
            tracing::warn!(service = service.name, error = %OneLine(&error), "serving a service without reflection");
        }
        router
    }

    #[track_caller]
    fn reflect(mut self) -> (Self, Undescribed) {
        let own = [V1Service::descriptor(), V1AlphaService::descriptor()];
        self = own.into_iter().fold(self, Self::without);
        let of_tonic = own.map(|it| Some((it.methods[0].path, self.withdraw(it.name)?)));
        let mut services: Vec<&ServiceDescriptor> = self.services().chain(own).collect();
        services.sort_unstable_by_key(|service| service.name);
        let (set, undescribed) = partition(&services, file_descriptor_set);
        let files = Files::new(&set, &services);
        let mut names: Vec<_> = self.names().chain(own.map(|it| it.name)).collect();
        names.sort_unstable();
        let [v1, alpha] = of_tonic;
        let answers = Answers(Arc::new(State {
            services: names,
            files,
            undescribed: undescribed.clone(),
            of_tonic: [v1.clone().or_else(|| alpha.clone()), alpha.or(v1)],
        }));
        let router = self
            .add(V1Server::new(answers.clone()))
            .add(V1AlphaServer::new(answers));
        (router, undescribed)
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn has_reflection(&self) -> bool {
        self.services()
            .any(|it| it.name.starts_with("grpc.reflection."))
    }
}
