//! Descriptors of services and their methods: names, shapes and defaults. All descriptors are `static`.

use std::{any::Any, fmt, sync::OnceLock, time::Duration};

use prost_types::{FileDescriptorProto, FileDescriptorSet};

use super::size_limits::SizeLimits;
use crate::encoding::{self, Describe, MethodInfo, SchemaError, ServiceInfo};

/// The path under which the layers of a router see each request for a [web route](crate::guide::applications). Its headers are the metadata.
pub const WEB_ROUTES: &str = "/blixard.web.v1.Routes/Request";

/// Number of messages in each direction of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Shape {
    /// One request and one response.
    Unary,
    /// One request and a stream of responses.
    ServerStreaming,
    /// A stream of requests and one response.
    ClientStreaming,
    /// Independent streams of requests and responses.
    Bidirectional,
}

impl Shape {
    /// Whether the client sends a stream of messages.
    #[must_use]
    pub const fn client_streams(self) -> bool {
        matches!(self, Self::ClientStreaming | Self::Bidirectional)
    }

    /// Whether the server sends a stream of messages.
    #[must_use]
    pub const fn server_streams(self) -> bool {
        matches!(self, Self::ServerStreaming | Self::Bidirectional)
    }
}

/// Order in which calls are sent when a connection is busy. On iroh each priority has separate streams, which are strictly ordered for
/// every packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Priority {
    /// Bulk data, sent after everything else.
    Bulk = 0,
    /// The default.
    #[default]
    Normal = 1,
    /// Sent before normal calls.
    High = 2,
    /// Sent before everything else: calls that keep a cluster alive. A server accepts a few such calls, even if other calls
    /// have reached the maximum number of concurrent calls.
    Critical = 3,
}

impl Priority {
    /// All priorities, from lowest to highest.
    pub const ALL: [Self; 4] = [Self::Bulk, Self::Normal, Self::High, Self::Critical];

    /// Returns the priority with this number, 0 to 3.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    /// Returns the number that is sent on the wire, 0 to 3. A higher number is more urgent.
    #[must_use]
    pub const fn number(self) -> u8 {
        self as u8
    }
}

/// Description of a service, as its trait declares it.
///
/// `#[iroh_service]` generates one `static` descriptor for each service.
#[non_exhaustive]
pub struct ServiceDescriptor {
    /// The full name with the package, such as `demo.v1.Greeter`.
    pub name: &'static str,
    /// The doc comment of the trait. Lines are separated by `\n`.
    pub docs: &'static str,
    /// The methods, in the order of their declaration. [`index`](MethodDescriptor::index) is the position in this list.
    pub methods: &'static [MethodDescriptor],
    /// Whether the trait is `#[deprecated]`.
    pub deprecated: bool,
    /// The encoded descriptor set of an existing `.proto` file, if the service was declared from one.
    pub file_descriptor_set: Option<&'static [u8]>,
    /// Computes the fingerprint. Called once.
    #[doc(hidden)]
    pub compute_fingerprint: fn(&'static Self) -> Fingerprint,
    pub(crate) cache: Cache,
}

/// Values that are computed from a service's descriptor on first use.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    fingerprint: OnceLock<Fingerprint>,
    /// The outlines of the methods. Their type is erased, because it belongs to a higher floor.
    pub(crate) outlines: OnceLock<Box<dyn Any + Send + Sync>>,
    /// The parsed paths of the methods, or `None` for a path that is not valid in HTTP.
    #[cfg(feature = "grpc")]
    pub(crate) paths: OnceLock<Vec<Option<http::uri::PathAndQuery>>>,
}

impl Cache {
    pub(crate) const fn new() -> Self {
        Self {
            fingerprint: OnceLock::new(),
            outlines: OnceLock::new(),
            #[cfg(feature = "grpc")]
            paths: OnceLock::new(),
        }
    }
}

impl ServiceDescriptor {
    /// Returns the method with this name, such as `Greet`.
    #[must_use]
    pub fn method(&self, name: &str) -> Option<&MethodDescriptor> {
        self.methods.iter().find(|method| method.name() == name)
    }

    /// Returns the fingerprint of the schema. Postcard is safe between two peers exactly if their fingerprints are equal.
    pub fn fingerprint(&'static self) -> Fingerprint {
        *self
            .cache
            .fingerprint
            .get_or_init(|| (self.compute_fingerprint)(self))
    }

    /// Returns the service and all its messages as a protobuf file descriptor, as gRPC reflection serves it.
    ///
    /// # Errors
    /// Returns an error if two types have the same name, or if [`file_descriptor_set`](Self::file_descriptor_set) does not match the
    /// service.
    pub fn file_descriptor(&self) -> Result<FileDescriptorProto, SchemaError> {
        encoding::file(&self.info())
    }

    /// Returns the `.proto` text of the service, from which other languages generate clients and servers. The text is formatted like the
    /// output of `buf format`.
    ///
    /// Check the text in and compare the two in a test, so that a review shows every change of the schema. The package `blixard-rpc-schema`
    /// makes this comparison and reports which changes break which peers.
    ///
    /// # Errors
    /// Returns the errors of [`file_descriptor`](Self::file_descriptor). Also returns an error if an existing `.proto` file declares the
    /// service: that file is then the text.
    pub fn proto(&self) -> Result<String, SchemaError> {
        encoding::text(&self.info())
    }

    /// Returns advice if the descriptor set seems to declare this service under another name.
    pub(crate) fn misnamed(&self) -> Option<String> {
        let set = <FileDescriptorSet as prost::Message>::decode(self.file_descriptor_set?).ok()?;
        let own = self.name.rsplit_once('.').unwrap_or(("", self.name));
        let mut similar = None;
        for file in &set.file {
            for service in &file.service {
                let declared = (file.package(), service.name());
                let has = |name| service.method.iter().any(|it| it.name() == name);
                if declared == own {
                    return None;
                } else if declared.1.eq_ignore_ascii_case(own.1) {
                    similar = Some(declared);
                } else if !self.methods.is_empty() && self.methods.iter().all(|it| has(it.name())) {
                    similar = similar.or(Some(declared));
                }
            }
        }
        similar.map(|(package, name)| format!(
            "the descriptor set of {} has no such service; to use the one that it declares, write \
             `#[iroh_service(package = {package:?}, name = {name:?})]`",
            self.name
        ))
    }

    pub(crate) fn info(&self) -> ServiceInfo {
        ServiceInfo {
            name: self.name,
            docs: self.docs,
            deprecated: self.deprecated,
            file_descriptor_set: self.file_descriptor_set,
            methods: self
                .methods
                .iter()
                .map(|method| MethodInfo {
                    name: method.name(),
                    docs: method.docs,
                    request: method.request,
                    argument: method.argument,
                    detail: method.error.map(|error| (error.package, error.describe)),
                    response: method.response,
                    client_streaming: method.shape.client_streams(),
                    server_streaming: method.shape.server_streams(),
                    idempotent: method.idempotent,
                    no_side_effects: method.no_side_effects,
                    deprecated: method.deprecated,
                })
                .collect(),
        }
    }
}

/// Returns the services, all their messages and the protobuf types that they import, as a complete descriptor set for reflection.
///
/// # Errors
/// Returns an error if two types of a package have the same name, or if the existing `.proto` of a service does not match the service or
/// contradicts the `.proto` of another service.
pub fn file_descriptor_set(
    services: &[&ServiceDescriptor],
) -> Result<FileDescriptorSet, SchemaError> {
    let infos: Vec<_> = services.iter().map(|service| service.info()).collect();
    encoding::file_set(&infos)
}

/// Returns the `.proto` texts of `services`, each with its file name, such as `demo/v1/demo.proto`. There is one file for each package,
/// since services of a package may share messages. Services that an existing `.proto` file declares are omitted.
///
/// # Errors
/// Returns the errors of [`file_descriptor_set`]. Also returns an error if prost generated one of the types from an unknown `.proto` file.
pub fn proto_files(services: &[&ServiceDescriptor]) -> Result<Vec<(String, String)>, SchemaError> {
    let infos: Vec<_> = services.iter().map(|service| service.info()).collect();
    encoding::texts(&infos)
}

impl fmt::Debug for ServiceDescriptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceDescriptor")
            .field("name", &self.name)
            .field("methods", &self.methods)
            .finish_non_exhaustive()
    }
}

/// Type-erased encoding of messages of one type.
#[doc(hidden)]
pub(crate) type AnyCoding = dyn Any + Send + Sync;

/// Description of a method, as its trait declares it.
#[non_exhaustive]
pub struct MethodDescriptor {
    /// The path that identifies the method on every transport, such as `/demo.v1.Greeter/Greet`.
    pub path: &'static str,
    /// Position among the methods of the service.
    pub index: usize,
    /// Number of messages in each direction.
    pub shape: Shape,
    /// Whether a call can safely be sent more than once, as set by `#[rpc(idempotent)]`.
    pub idempotent: bool,
    /// Whether a call changes nothing on the server, as set by `#[rpc(no_side_effects)]`.
    pub no_side_effects: bool,
    /// Whether the method has no response, as set by `#[rpc(oneway)]`.
    pub oneway: bool,
    /// Whether the handlers of a one-way method may overlap, as set by `#[rpc(oneway, concurrent)]`.
    pub concurrent: bool,
    /// Deadline of calls without a deadline of their own.
    pub deadline: Option<Duration>,
    /// Priority of calls without a priority of their own.
    pub priority: Priority,
    /// Maximum size of a message in each direction, in bytes, if it is lower than the limit of the transport.
    pub max_message_bytes: Option<usize>,
    /// The doc comment. Lines are separated by `\n`.
    pub docs: &'static str,
    /// Whether the method is `#[deprecated]`.
    pub deprecated: bool,
    /// Name of the single argument in protobuf and its doc comment, if the argument is a scalar.
    pub argument: Option<(&'static str, &'static str)>,
    /// Typed detail of the statuses of the method's error type, if the type has one.
    pub error: Option<ErrorDetail>,
    /// Returns the service. This field is a function because a `static` cannot refer to the `static` that contains it.
    #[doc(hidden)]
    pub service: fn() -> &'static ServiceDescriptor,
    /// Encoding of the requests: the `Coding` of their type.
    #[doc(hidden)]
    pub request_coding: &'static AnyCoding,
    /// Encoding of the responses: the `Coding` of their type.
    #[doc(hidden)]
    pub response_coding: &'static AnyCoding,
    /// Adds the request message to a schema.
    #[doc(hidden)]
    pub request: Describe,
    /// Adds the response message to a schema.
    #[doc(hidden)]
    pub response: Describe,
}

/// Typed detail of the statuses of an error type: a message, which `#[derive(RpcError)]` declares.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ErrorDetail {
    /// Protobuf package of the message.
    pub package: &'static str,
    /// Adds the message to a schema.
    #[doc(hidden)]
    pub describe: Describe,
}

impl MethodDescriptor {
    /// Returns the service of this method.
    #[must_use]
    pub fn service(&self) -> &'static ServiceDescriptor {
        (self.service)()
    }

    /// Returns the maximum size of a message in each direction with the default limits, in bytes.
    #[must_use]
    #[inline]
    pub fn message_limit_bytes(&self) -> usize {
        self.limit_within(SizeLimits::new())
    }

    #[inline]
    pub(crate) fn limit_within(&self, limits: SizeLimits) -> usize {
        self.max_message_bytes
            .unwrap_or(usize::MAX)
            .min(limits.message_bytes())
    }

    /// Returns the name of the method, such as `Greet`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or(self.path)
    }
}

impl fmt::Debug for MethodDescriptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MethodDescriptor")
            .field("path", &self.path)
            .field("shape", &self.shape)
            .finish_non_exhaustive()
    }
}

/// Identifies the complete schema of a service with 128 bits, a UUID of version 5. The fingerprint covers the paths and shapes of all
/// methods and, recursively, the tags, Rust types and declaration order of all messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint(pub [u8; 16]);

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", uuid::Uuid::from_bytes(self.0))
    }
}
