//! Model of a valid service: `parse` creates the model, and `expand` generates code from it. The model cannot represent invalid input.

use proc_macro2::{Group, Span, TokenStream};
use quote::{format_ident, quote};
use syn::{Attribute, Ident, Signature, Type, Visibility, ext::IdentExt};

use crate::attr::MethodSettings;

/// Service that a trait declares.
pub(crate) struct Service {
    /// Attributes of the generated trait.
    pub(crate) attrs: Vec<Attribute>,
    /// Text of the doc comment.
    pub(crate) docs: String,
    pub(crate) vis: Visibility,
    pub(crate) ident: Ident,
    /// Beginning of the names of generated types.
    pub(crate) prefix: Ident,
    /// End of the name of the marker's module. A name from a macro cannot hide that of a glob import, such as `use super::*`, in another import.
    pub(crate) suffix: String,
    /// Name with the package: `demo.v1.Greeter`.
    pub(crate) full_name: String,
    /// Expression for the descriptor set of an existing `.proto` file.
    pub(crate) file_descriptor_set: Option<TokenStream>,
    /// Whether types that are not values are sent with serde.
    pub(crate) serde: bool,
    pub(crate) methods: Vec<Method>,
}

/// Method of a service.
pub(crate) struct Method {
    /// Attributes of the generated trait method, including `#[cfg]`.
    pub(crate) attrs: Vec<Attribute>,
    /// `#[cfg]` attributes, which are repeated on all code that is generated for the method.
    pub(crate) cfgs: Vec<Attribute>,
    /// Text of the doc comment.
    pub(crate) docs: String,
    /// Signature as written, without the arguments' attributes that belong to this macro.
    pub(crate) signature: Signature,
    pub(crate) body: Option<Group>,
    /// Name on the wire: `Greet`.
    pub(crate) name: String,
    /// Name of the `&Context` argument.
    pub(crate) context: Option<Ident>,
    pub(crate) request: Request,
    pub(crate) response: Response,
    pub(crate) settings: MethodSettings,
    /// A first argument `&T` is data, unless `T` is another name of `Context`. Only the compiler knows that, so code is generated for
    /// both readings. This method has the context, and this field is the reading as data.
    pub(crate) as_data: Option<Box<Self>>,
    /// `T`, in the reading as data.
    pub(crate) unless_context: Option<Type>,
    /// `T`, and the mistake because of which the method has no reading as data.
    pub(crate) if_not_context: Option<(Type, syn::Error)>,
}

/// Request of a method.
pub(crate) enum Request {
    /// No argument.
    Unit,
    /// One argument, which is the request message.
    Message {
        argument: Ident,
        ty: Box<Type>,
        /// `T` of an argument `&T`. `ty` is then the owned type.
        borrowed: Option<Box<Type>>,
        /// Name of the protobuf field if the argument is not a message, because a request in protobuf is always a message with fields. `None`
        /// if the name is not valid in protobuf.
        field: Option<String>,
        /// Text of the doc comment.
        docs: String,
    },
    /// Arguments that are the fields of a generated message.
    Fields(Vec<Field>),
    /// Stream of messages.
    Stream {
        argument: Ident,
        /// `T` of `Streaming<T>`.
        item: Box<Type>,
        /// The other arguments, and the position of the stream among them.
        beside: Vec<Field>,
        position: usize,
    },
}

/// Argument that is a field of the generated request.
pub(crate) struct Field {
    pub(crate) argument: Ident,
    /// Name of the argument without leading underscores.
    pub(crate) name: Ident,
    pub(crate) ty: Type,
    /// `T` of an argument `&T`. `ty` is then the owned type.
    pub(crate) borrowed: Option<Type>,
    /// Tag and doc comment, which `#[message]` reads.
    pub(crate) attrs: Vec<Attribute>,
}

/// Response of a method.
pub(crate) enum Response {
    /// No response: the method is one-way.
    Nothing,
    /// `T` of `Result<T, E>`.
    Message(Type),
    /// The whole return type, which has another name than `Result`.
    Alias(Type),
    /// `T` of `Result<Streaming<T, E2>, E>`.
    Stream(Type),
}

impl Service {
    pub(crate) fn client(&self) -> Ident {
        client(&self.prefix)
    }

    pub(crate) fn marker(&self) -> TokenStream {
        let (prefix, span) = (self.prefix.unraw(), Span::call_site());
        // No other generated name begins with `__of_`, so the module is distinct for every trait name.
        let module = format_ident!("__of_{prefix}{}", self.suffix, span = span);
        let name = format_ident!("{prefix}Service", span = span);
        quote!(#module::#name)
    }

    /// Returns whether the trait has `#[deprecated]`.
    pub(crate) fn deprecated(&self) -> bool {
        is_deprecated(&self.attrs)
    }

    /// Returns whether the trait or a method has `#[deprecated]`. Generated code then allows the use of deprecated items.
    pub(crate) fn has_deprecated(&self) -> bool {
        self.deprecated() || self.methods.iter().any(Method::deprecated)
    }

    /// Returns the name without the package: `Greeter`.
    pub(crate) fn wire_name(&self) -> &str {
        let (_, name) = self
            .full_name
            .rsplit_once('.')
            .unwrap_or(("", &self.full_name));
        name
    }

    /// Returns the name of the request that is generated for a method: `GreeterGreetRequest`.
    pub(crate) fn request(&self, method: &Method) -> Ident {
        self.generated(method, "Request")
    }

    /// Returns the name of the struct with the arguments. It is the request, unless the method takes a stream.
    pub(crate) fn arguments(&self, method: &Method) -> Ident {
        self.generated(method, method.arguments_suffix())
    }

    fn generated(&self, method: &Method, suffix: &str) -> Ident {
        format_ident!(
            "{}{}{}{suffix}",
            if method.unless_context.is_some() {
                "__"
            } else {
                ""
            },
            self.prefix.unraw(),
            method.name,
            span = method.signature.ident.span()
        )
    }
}

impl Method {
    /// Returns the arguments that are fields of a generated struct.
    pub(crate) fn fields(&self) -> &[Field] {
        match &self.request {
            Request::Fields(fields) | Request::Stream { beside: fields, .. } => fields,
            Request::Unit | Request::Message { .. } => &[],
        }
    }

    /// Returns the end of the name of that struct.
    pub(crate) const fn arguments_suffix(&self) -> &'static str {
        match self.request {
            Request::Stream { .. } => "Arguments",
            _ => "Request",
        }
    }

    /// Returns whether the client encodes the arguments without creating the request.
    pub(crate) fn is_lent(&self) -> bool {
        match &self.request {
            Request::Unit => false,
            Request::Message { borrowed, .. } => borrowed.is_some(),
            Request::Fields(fields) => fields.iter().any(|it| it.borrowed.is_some()),
            Request::Stream { beside, .. } => !beside.is_empty(),
        }
    }

    /// Returns whether the method has `#[deprecated]`.
    pub(crate) fn deprecated(&self) -> bool {
        is_deprecated(&self.attrs)
    }

    /// Returns the name of the runtime function, which is the same on the client and on the server, for calls of this kind.
    pub(crate) fn shape(&self) -> &'static str {
        match (&self.request, &self.response) {
            (_, Response::Nothing) => "oneway",
            (Request::Stream { .. }, Response::Stream(_)) => "bidirectional",
            (Request::Stream { .. }, _) => "client_streaming",
            (_, Response::Message(_) | Response::Alias(_)) => "unary",
            (_, Response::Stream(_)) => "server_streaming",
        }
    }
}

fn is_deprecated(attrs: &[Attribute]) -> bool {
    attrs.iter().any(|attr| attr.path().is_ident("deprecated"))
}

/// Returns the name of the client: `GreeterClient`.
pub(crate) fn client(service: &Ident) -> Ident {
    format_ident!("{}Client", service.unraw(), span = service.span())
}

/// Returns the name of the server: `GreeterServer`.
pub(crate) fn server(service: &Ident) -> Ident {
    format_ident!("{}Server", service.unraw(), span = service.span())
}

/// Returns the default name of a method on the wire: `say_hello` becomes `SayHello`.
pub(crate) fn wire_name(method: &Ident) -> String {
    let mut name = String::new();
    let mut upper = true;
    for c in method.unraw().to_string().chars() {
        if c == '_' {
            upper = true;
        } else if upper {
            name.extend(c.to_uppercase());
            upper = false;
        } else {
            name.push(c);
        }
    }
    name
}
