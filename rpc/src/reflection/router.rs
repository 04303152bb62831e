//! Adds reflection to a [`Router`].

use super::{
    answers::Answers,
    api::{V1AlphaServer, V1AlphaService, V1Server, V1Service},
    files::Files,
};
use crate::{
    method::{ServiceDescriptor, file_descriptor_set},
    proto::SchemaError,
    server::Router,
};

impl Router {
    /// Adds gRPC server reflection, so that clients can list the services of this router and read their message types. The reflection
    /// describes itself and all services that were added before this call. Both `grpc.reflection.v1` and `v1alpha` are served. A second
    /// call replaces the reflection.
    ///
    /// The reflection services are ordinary services. Layers receive their calls and can restrict access. A
    /// [`MigrationStrategy`](crate::runner::MigrationStrategy) can select the transports that serve them.
    ///
    /// # Errors
    /// Returns an error if two types of a package have the same name, or if the descriptor set of a service does not match the service.
    ///
    /// # Panics
    /// Panics if the router has another implementation of reflection.
    #[track_caller]
    pub fn reflection(mut self) -> Result<Self, SchemaError> {
        let own = [V1Service::descriptor(), V1AlphaService::descriptor()];
        self = own.into_iter().fold(self, Self::without);
        let mut services: Vec<&ServiceDescriptor> = self.services().chain(own).collect();
        services.sort_unstable_by_key(|service| service.name);
        let files = Files::new(&file_descriptor_set(&services)?);
        let names = services.iter().map(|service| service.name).collect();
        let answers = Answers::new(names, files);
        Ok(self
            .add(V1Server::new(answers.clone()))
            .add(V1AlphaServer::new(answers)))
    }

    #[cfg(any(feature = "iroh", feature = "config"))]
    pub(crate) fn has_reflection(&self) -> bool {
        self.services()
            .any(|service| service.name.starts_with("grpc.reflection."))
    }
}
