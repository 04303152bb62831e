//! Constructors of descriptors, for generated code. They run in `const` context. The descriptor types are defined in
//! [`method`](crate::method).

use std::{sync::OnceLock, time::Duration};

use crate::{
    call::Coding,
    message::{Message, fingerprint},
    method::{ErrorDetail, MethodDescriptor, Priority, ServiceDescriptor, Shape},
};

/// Creates the descriptor of a service. `methods` must come from the function [`methods`].
#[must_use]
pub const fn service(
    name: &'static str,
    docs: &'static str,
    methods: &'static [MethodDescriptor],
) -> ServiceDescriptor {
    ServiceDescriptor {
        name,
        docs,
        methods,
        deprecated: false,
        file_descriptor_set: None,
        compute_fingerprint: fingerprint,
        fingerprint: OnceLock::new(),
    }
}

/// Sets the index and the service of each method.
#[must_use]
pub const fn methods<const N: usize>(
    service: fn() -> &'static ServiceDescriptor,
    mut methods: [MethodDescriptor; N],
) -> [MethodDescriptor; N] {
    let mut index = 0;
    while index < N {
        methods[index].index = index;
        methods[index].service = service;
        index += 1;
    }
    methods
}

/// Creates the descriptor of a unary method.
#[must_use]
pub const fn unary<Q: Message, R: Message>(path: &'static str) -> MethodDescriptor {
    method::<Q, R>(path, Shape::Unary)
}

/// Creates the descriptor of a method with a stream of responses.
#[must_use]
pub const fn server_streaming<Q: Message, R: Message>(path: &'static str) -> MethodDescriptor {
    method::<Q, R>(path, Shape::ServerStreaming)
}

/// Creates the descriptor of a method with a stream of requests.
#[must_use]
pub const fn client_streaming<Q: Message, R: Message>(path: &'static str) -> MethodDescriptor {
    method::<Q, R>(path, Shape::ClientStreaming)
}

/// Creates the descriptor of a method with a stream of requests and a stream of responses.
#[must_use]
pub const fn bidirectional<Q: Message, R: Message>(path: &'static str) -> MethodDescriptor {
    method::<Q, R>(path, Shape::Bidirectional)
}

/// Creates the descriptor of a one-way method, which has no response.
#[must_use]
pub const fn oneway<Q: Message>(path: &'static str) -> MethodDescriptor {
    MethodDescriptor {
        oneway: true,
        ..method::<Q, ()>(path, Shape::Unary)
    }
}

const fn method<Q: Message, R: Message>(path: &'static str, shape: Shape) -> MethodDescriptor {
    MethodDescriptor {
        path,
        index: 0,
        shape,
        idempotent: false,
        oneway: false,
        deadline: None,
        priority: Priority::Normal,
        max_message_bytes: None,
        docs: "",
        deprecated: false,
        argument: None,
        error: None,
        service: nowhere,
        request_coding: Coding::<Q>::ERASED,
        response_coding: Coding::<R>::ERASED,
        request: Q::describe,
        response: R::describe,
    }
}

impl ServiceDescriptor {
    /// Sets the value of `#[iroh_service(file_descriptor_set = ..)]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_file_descriptor_set(mut self, set: &'static [u8]) -> Self {
        self.file_descriptor_set = Some(set);
        self
    }

    /// Marks the service as `#[deprecated]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_deprecated(mut self) -> Self {
        self.deprecated = true;
        self
    }
}

impl MethodDescriptor {
    /// Sets the doc comment.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_docs(mut self, docs: &'static str) -> Self {
        self.docs = docs;
        self
    }

    /// Sets the name and the doc comment of the single argument.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_argument(mut self, name: &'static str, docs: &'static str) -> Self {
        self.argument = Some((name, docs));
        self
    }

    /// Sets the detail of the method's error type, if the type has one.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_error(mut self, detail: Option<ErrorDetail>) -> Self {
        self.error = detail;
        self
    }

    /// Replaces the description of the response.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_response(mut self, describe: crate::proto::Describe) -> Self {
        self.response = describe;
        self
    }

    /// Marks the method as `#[deprecated]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_deprecated(mut self) -> Self {
        self.deprecated = true;
        self
    }

    /// Sets the value of `#[rpc(idempotent)]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }

    /// Sets the value of `#[rpc(no_side_effects)]`, for a method with the messages `Q` and `R`. This
    /// struct cannot get a field, so the description of the request carries the value.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_no_side_effects<Q: Message, R>(mut self) -> Self {
        self.request = |schema| {
            schema.has_no_side_effects = true;
            Q::describe(schema)
        };
        self.with_idempotent()
    }

    /// Sets the value of `#[rpc(deadline = "..")]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sets the value of `#[rpc(priority = "..")]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_priority(mut self, priority: Priority) -> Self {
        self.priority = priority;
        self
    }

    /// Sets the value of `#[rpc(max_message = "..")]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_max_message_bytes(mut self, bytes: usize) -> Self {
        self.max_message_bytes = Some(bytes);
        self
    }
}

/// Placeholder service of a method that was not yet passed to [`methods`]. Generated code never exposes such a method.
fn nowhere() -> &'static ServiceDescriptor {
    static NOWHERE: ServiceDescriptor = service("", "", &[]);
    &NOWHERE
}
