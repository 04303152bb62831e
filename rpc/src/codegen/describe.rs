//! Constructors of descriptors, for generated code. They run in `const` context. The descriptor types are defined in
//! [`method`](crate::schema).

use std::{marker::PhantomData, time::Duration};

use super::trait_probe::MaybeDetailed;
use crate::{
    call::Coding,
    encoding::{Describe, Schema},
    message::{
        AnyCoding, Cache, ErrorDetail, MESSAGE, MethodDescriptor, Priority, ServiceDescriptor,
        Shape, Whole, fingerprint,
    },
};

/// The type of the requests or of the responses of a method. `E` names the error enums that accompany responses.
#[derive(Debug)]
pub struct Part<E = ((), ())> {
    coding: &'static AnyCoding,
    describe: Describe,
    errors: PhantomData<E>,
}

/// A type that a call can carry. Generated code uses constants, because the compiler would name a function in its errors.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent in a call",
    label = "not a type that a call can carry",
    note = "a struct or enum of your own needs `#[message]`",
    note = "any other type needs `#[derive(Serialize, Deserialize)]`, as does a generic message around it, and `#[iroh_service(serde)]` before the trait",
    note = "a type that prost generated needs prost 0.14; a stream is written as `Streaming<T>` in the signature, and not hidden in an alias"
)]
pub trait Transferable<const WAY: u8, E = (), E2 = ()> {
    /// The description of the type.
    const PART: Part<(E, E2)>;
}

#[diagnostic::do_not_recommend]
impl<T: Whole<WAY>, const WAY: u8, E: MaybeDetailed, E2: MaybeDetailed> Transferable<WAY, E, E2>
    for T
{
    const PART: Part<(E, E2)> = Part {
        coding: &Coding::<T>::new([E::RECEIVE, E2::RECEIVE]),
        describe: |schema| {
            add_errors(schema, [E::DETAIL, E2::DETAIL]);
            T::describe(schema)
        },
        errors: PhantomData,
    };
}

// Not generic, so that user crates do not compile it for each type.
fn add_errors(schema: &mut Schema, errors: [Option<ErrorDetail>; 2]) {
    let errors = errors.into_iter().flatten();
    schema
        .errors
        .extend(errors.map(|it| (it.package, it.describe)));
}

/// The request and the response of a method.
#[derive(Debug)]
pub struct Parts(pub(crate) Part, pub(crate) Part);

impl Parts {
    /// Combines both parts. The compiler infers the errors of the response from two constants of `TraitProbe`.
    #[must_use]
    pub const fn new<E, E2>(
        request: Part,
        _: PhantomData<E>,
        _: PhantomData<E2>,
        response: Part<(E, E2)>,
    ) -> Self {
        let response = Part {
            coding: response.coding,
            describe: response.describe,
            errors: PhantomData,
        };
        Self(request, response)
    }

    /// Creates the descriptor of a one-way method, which has no response.
    #[must_use]
    pub const fn oneway(path: &'static str, request: Part) -> MethodDescriptor {
        let response = <() as Transferable<MESSAGE>>::PART;
        MethodDescriptor {
            oneway: true,
            ..method(path, Shape::Unary, request, response)
        }
    }

    /// Creates the descriptor of the method.
    #[must_use]
    pub const fn method(self, path: &'static str, shape: Shape) -> MethodDescriptor {
        method(path, shape, self.0, self.1)
    }
}

const fn method(
    path: &'static str,
    shape: Shape,
    request: Part,
    response: Part,
) -> MethodDescriptor {
    MethodDescriptor {
        path,
        index: 0,
        shape,
        idempotent: false,
        no_side_effects: false,
        oneway: false,
        concurrent: false,
        deadline: None,
        priority: Priority::Normal,
        max_message_bytes: None,
        docs: "",
        deprecated: false,
        argument: None,
        error: None,
        service: nowhere,
        request_coding: request.coding,
        response_coding: response.coding,
        request: request.describe,
        response: response.describe,
    }
}

impl ServiceDescriptor {
    /// Creates the descriptor of a service. `methods` must come from [`MethodDescriptor::all_of`].
    #[doc(hidden)]
    #[must_use]
    pub const fn new(
        name: &'static str,
        docs: &'static str,
        methods: &'static [MethodDescriptor],
    ) -> Self {
        Self {
            name,
            docs,
            methods,
            deprecated: false,
            file_descriptor_set: None,
            compute_fingerprint: fingerprint,
            cache: Cache::new(),
        }
    }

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
    /// Sets the index and the service of each method.
    #[doc(hidden)]
    #[must_use]
    pub const fn all_of<const N: usize>(
        service: fn() -> &'static ServiceDescriptor,
        mut methods: [Self; N],
    ) -> [Self; N] {
        let mut index = 0;
        while index < N {
            methods[index].index = index;
            methods[index].service = service;
            index += 1;
        }
        methods
    }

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
    pub const fn with_error<E: MaybeDetailed>(mut self, _: PhantomData<E>) -> Self {
        self.error = E::DETAIL;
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

    /// Sets the value of `#[rpc(concurrent)]`.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_concurrent(mut self) -> Self {
        self.concurrent = true;
        self
    }

    /// Sets the value of `#[rpc(no_side_effects)]`. Such a method is also idempotent.
    #[doc(hidden)]
    #[must_use]
    pub const fn without_side_effects(mut self) -> Self {
        self.no_side_effects = true;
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

/// Placeholder service of a method that was not yet passed to [`MethodDescriptor::all_of`]. Generated code never exposes such a method.
fn nowhere() -> &'static ServiceDescriptor {
    static NOWHERE: ServiceDescriptor = ServiceDescriptor::new("", "", &[]);
    &NOWHERE
}
