//! Generates the trait and stubs after a mistake, so that code that uses the service has no follow-up errors. Incomplete input also results
//! in the trait, which editors need for completion.

use std::collections::BTreeSet;

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::quote;
use syn::{
    Attribute, FnArg, Ident, Pat, ReturnType,
    visit::Visit,
    visit_mut::{self, VisitMut},
};

use super::{common, descriptor, service};
use crate::{
    attr,
    service::{
        model,
        raw::{RawItem, RawMethod, RawTrait, UnfinishedMethod},
    },
};

/// Generates the trait with stubs.
pub(crate) fn fallback(input: &RawTrait, parsed: &model::Service) -> TokenStream {
    let RawTrait {
        vis,
        modifiers,
        ident,
        generics,
        supertraits,
        ..
    } = input;
    let attrs = input
        .attrs
        .iter()
        .filter(|attr| !attr.path().is_ident("rpc"));
    let clause = &generics.where_clause;
    let items = input.items.iter().map(|item| match item {
        RawItem::Method(method) => {
            let attrs = without_settings(&method.attrs);
            let function = common::function(&declarable(method), method.body.as_ref());
            quote!(#(#attrs)* #function)
        }
        RawItem::Unfinished(method) => unfinished(method),
        RawItem::Other(item) => quote!(#item),
    });
    let supertraits = supertraits.iter();
    let names = service::names(parsed, &ident.to_string(), &[]);
    let implementations = implementations(input, parsed);
    quote! {
        #(#attrs)*
        #vis #modifiers trait #ident #generics:
            ::core::marker::Send + ::core::marker::Sync + 'static #(+ #supertraits)* #clause
        {
            #(#items)*
        }
        #names
        use ::blixard_rpc::ConnectClient as _;
        #[allow(deprecated, unused, clippy::all)]
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;
            #implementations
        };
    }
}

/// Declares a method with a syntax error. The method always has a default body, so that the
/// compiler does not miss it in the client or in the user's implementations (E0046).
fn unfinished(method: &UnfinishedMethod) -> TokenStream {
    let UnfinishedMethod {
        ident,
        generics,
        output,
        ..
    } = method;
    let attrs = without_settings(&method.attrs);
    let arguments = with_inert_settings(&method.arguments);
    let clause = &generics.where_clause;
    let body = match (&method.body, output) {
        (Some(body), _) => quote!(#body),
        (None, syn::Type::ImplTrait(_)) => quote!({ async { ::core::unreachable!() } }),
        (None, _) => quote!({ ::core::unreachable!() }),
    };
    let rest = if method.is_async {
        let send = generics
            .params
            .is_empty()
            .then(|| quote!(+ ::core::marker::Send));
        quote!(impl ::core::future::Future<Output = #output> #send #clause { async move #body })
    } else {
        quote!(#output #clause #body)
    };
    quote!(#(#attrs)* #[allow(unused)] fn #ident #generics #arguments -> #rest)
}

/// Returns the attributes of a method, except those that only the macro knows.
fn without_settings(attrs: &[Attribute]) -> impl Iterator<Item = &Attribute> {
    attrs
        .iter()
        .filter(|attr| !attr.path().is_ident("rpc") && attr::in_cfg_attr(attr).is_none())
}

/// Replaces attributes such as `#[tag(1)]` in unparsed arguments by attributes without effect.
///
/// The compiler omits a repeated syntax error only if its text and spans are the same. All other
/// tokens therefore stay, including the `#`.
fn with_inert_settings(arguments: &Group) -> Group {
    let mut tokens: Vec<TokenTree> = arguments.stream().into_iter().collect();
    let mut is_changed = false;
    for at in 0..tokens.len() {
        if let [TokenTree::Punct(hash), TokenTree::Group(attr), ..] = &mut tokens[at..]
            && hash.as_char() == '#'
            && let Some(TokenTree::Ident(name)) = attr.stream().into_iter().next()
            && ARGUMENT_SETTINGS.iter().any(|setting| name == setting)
        {
            *attr = with_content(attr, quote!(cfg(true)));
            is_changed = true;
        }
    }
    if is_changed {
        with_content(arguments, tokens.into_iter().collect())
    } else {
        arguments.clone()
    }
}

/// Replaces the content of a group. A new group has one span for both delimiters, and syntax errors
/// usually point at the closing delimiter.
fn with_content(group: &Group, content: TokenStream) -> Group {
    let mut new = Group::new(group.delimiter(), content);
    new.set_span(group.span_close());
    new
}

/// Generates stubs of the implementations of the marker type and the client, as far as the mistakes allow.
fn implementations(input: &RawTrait, parsed: &model::Service) -> TokenStream {
    let RawTrait { vis, ident, .. } = input;
    let client = parsed.client();
    let marker = parsed.marker();
    let functions = input.items.iter().filter_map(|item| match item {
        RawItem::Method(method) => Some(&method.signature.ident),
        RawItem::Unfinished(method) => Some(&method.ident),
        RawItem::Other(_) => None,
    });
    let constants = BTreeSet::from_iter(functions.map(descriptor::constant)).into_iter();
    let own = quote! {
        impl #marker {
            #(#vis const #constants: &'static ::core::primitive::str = "";)*
            #vis fn descriptor() -> &'static __rpc::ServiceDescriptor {
                ::core::unreachable!()
            }
        }
        ::blixard_rpc::__client!(#vis #client, connect);
    };
    if !input.generics.params.is_empty() {
        return own;
    }
    let stub = stub(input, &client);
    quote! {
        #own
        impl<__T: #ident> __rpc::Service<__T> for #marker {
            const NAME: &'static ::core::primitive::str = "";
            fn descriptor() -> &'static __rpc::ServiceDescriptor {
                ::core::unreachable!()
            }
            async fn serve(_: __rpc::Arc<__T>, call: __rpc::Call) -> __rpc::Answer {
                call.unimplemented()
            }
        }
        #stub
    }
}

/// Generates the client's implementation of the trait. Returns `None` if the trait has items for which no valid stub exists.
fn stub(input: &RawTrait, client: &Ident) -> Option<TokenStream> {
    let ident = &input.ident;
    let mut methods = Vec::new();
    for item in &input.items {
        let method = match item {
            RawItem::Method(method) => method,
            RawItem::Other(_) => return None,
            RawItem::Unfinished(_) => continue,
        };
        if method.body.is_some() {
            continue;
        }
        let cfgs = method
            .attrs
            .iter()
            .filter(|attr| attr.path().is_ident("cfg"));
        let signature = declarable(method);
        if returns_impl(&signature.output) {
            return None;
        }
        let function = if signature.asyncness.is_some() {
            let signature = common::with_explicit_future(&signature);
            quote!(#signature { async move { ::core::unreachable!() } })
        } else {
            quote!(#signature { ::core::unreachable!() })
        };
        methods.push(quote!(#(#cfgs)* #function));
    }
    let unsafety = input.modifiers.clone();
    let has_supertrait = input.supertraits.iter().any(|bound| {
        matches!(bound, syn::TypeParamBound::Trait(bound)
            if !bound.path.is_ident("Send") && !bound.path.is_ident("Sync"))
    });
    (unsafety.is_empty() && !has_supertrait && input.generics.where_clause.is_none()).then(|| {
        quote! {
            impl<__C: __rpc::Dispatch + ::core::clone::Clone> #ident for #client<__C> {
                #(#methods)*
            }
        }
    })
}

/// Returns the signature without the parts that were reported already and that the compiler would report again.
fn declarable(method: &RawMethod) -> syn::Signature {
    let mut signature = method.signature.clone();
    signature.constness = None;
    if method.signature.asyncness.is_some() {
        signature.abi = None;
    }
    signature.variadic = None;
    AddMissingItem.visit_signature_mut(&mut signature);
    for input in &mut signature.inputs {
        if let FnArg::Typed(argument) = input {
            argument.attrs.retain(|attr| {
                !ARGUMENT_SETTINGS
                    .iter()
                    .any(|name| attr.path().is_ident(name))
            });
            if method.body.is_none() && !matches!(&*argument.pat, Pat::Wild(_)) {
                let name = match &*argument.pat {
                    Pat::Ident(pat) => pat.ident.clone(),
                    _ => quote::format_ident!("_argument"),
                };
                *argument.pat = Pat::Ident(syn::PatIdent {
                    attrs: Vec::new(),
                    by_ref: None,
                    mutability: None,
                    ident: name,
                    subpat: None,
                });
            }
        }
    }
    signature
}

/// Adds the item type `()` to each `Streaming` without one.
struct AddMissingItem;

impl VisitMut for AddMissingItem {
    fn visit_path_segment_mut(&mut self, segment: &mut syn::PathSegment) {
        if segment.ident == "Streaming" && segment.arguments.is_none() {
            segment.arguments = syn::PathArguments::AngleBracketed(syn::parse_quote!(<()>));
        }
        visit_mut::visit_path_segment_mut(self, segment);
    }
}

fn returns_impl(output: &ReturnType) -> bool {
    struct Find(bool);
    impl<'ast> Visit<'ast> for Find {
        fn visit_type_impl_trait(&mut self, _: &'ast syn::TypeImplTrait) {
            self.0 = true;
        }
    }
    let mut find = Find(false);
    find.visit_return_type(output);
    find.0
}

/// Attributes that the compiler does not accept on an argument.
const ARGUMENT_SETTINGS: [&str; 8] = [
    "tag",
    "convert",
    "prost",
    "rpc",
    "doc",
    "empty_if_missing",
    "ignorable",
    "renamed_from",
];
