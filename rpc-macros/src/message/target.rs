//! [`Target`]: the type for which traits are implemented, with the bounds that its parameters need.
//!
//! As in serde's derives, the bounds concern the parameters and not the types of the fields, which may be recursive.
//! The setting `bounds_from_fields` selects the latter.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{
    Data, DeriveInput, Field, Generics, Ident, Type,
    visit::{self, Visit},
};

use crate::types::{arguments, last, mentions};

/// As tokens, this is the argument for the macros of the runtime.
pub(super) struct Target {
    ty: TokenStream,
    /// The parameters and the predicates of a generic type.
    generics: Option<(TokenStream, TokenStream)>,
}

impl Target {
    pub(super) fn of(input: &DeriveInput) -> Self {
        let mut bounds = Bounds {
            generics: &input.generics,
            all: TokenStream::new(),
            from_fields: input
                .attrs
                .iter()
                .any(|it| it.path().is_ident("message_bounds")),
        };
        fields(&input.data)
            .into_iter()
            .for_each(|it| bounds.field(it));
        Self::with(input, &bounds.all)
    }

    /// Returns the type with only these bounds in addition to its own.
    pub(super) fn with(input: &DeriveInput, bounds: &TokenStream) -> Self {
        let (ident, (parameters, arguments, clause)) =
            (&input.ident, input.generics.split_for_impl());
        let parameters: Vec<_> = parameters.into_token_stream().into_iter().collect();
        let own = clause.iter().flat_map(|it| &it.predicates);
        let types = input.generics.type_params().map(|it| &it.ident);
        let lifetimes = input.generics.lifetimes().map(|it| &it.lifetime);
        let predicates = quote!(#(#own,)* #(#types: 'static,)* #(#lifetimes: 'static,)* Self: ::core::marker::Send, #bounds);
        let generics = match &parameters[..] {
            [_, inner @ .., _] => Some((quote!(#(#inner)*), predicates)),
            _ => None,
        };
        Self {
            ty: quote!(#ident #arguments),
            generics,
        }
    }

    pub(super) const fn is_generic(&self) -> bool {
        self.generics.is_some()
    }

    /// Generates the head of the implementation of a trait.
    pub(super) fn implement(&self, name: impl ToTokens) -> TokenStream {
        let ty = &self.ty;
        match &self.generics {
            Some((parameters, predicates)) => {
                quote!(impl<#parameters> #name for #ty where #predicates)
            }
            None => quote!(impl #name for #ty),
        }
    }

    /// Generates the arguments for a macro of the runtime that takes `more` after the type.
    pub(super) fn around(&self, more: &TokenStream) -> TokenStream {
        let ty = &self.ty;
        let generics = self
            .generics
            .as_ref()
            .map(|(parameters, predicates)| quote!(, [#parameters] where [#predicates]));
        quote!(#ty #more #generics)
    }
}

impl ToTokens for Target {
    fn to_tokens(&self, out: &mut TokenStream) {
        out.extend(self.around(&TokenStream::new()));
    }
}

/// Returns the fields of a struct, or those of all variants.
pub(super) fn fields(data: &Data) -> Vec<&Field> {
    match data {
        Data::Struct(data) => data.fields.iter().collect(),
        Data::Enum(data) => data.variants.iter().flat_map(|it| &it.fields).collect(),
        Data::Union(_) => Vec::new(),
    }
}

struct Bounds<'a> {
    generics: &'a Generics,
    all: TokenStream,
    from_fields: bool,
}

impl Bounds<'_> {
    fn field(&mut self, field: &Field) {
        let find = |name| field.attrs.iter().find(|it| it.path().is_ident(name));
        let is_serde =
            find("convert").is_some_and(|it| it.parse_args().is_ok_and(|it: Ident| it == "serde"));
        if find("not_sent").is_some() {
            self.add(&field.ty, &quote!(::core::default::Default));
        } else if is_serde {
            self.add(
                &field.ty,
                &quote!(
                    ::blixard_rpc::codegen::serde::Serialize
                        + ::blixard_rpc::codegen::serde::de::DeserializeOwned
                ),
            );
        } else if find("convert").is_none() && find("prost").is_none() {
            if self.from_fields {
                return self.add(&field.ty, &quote!(::blixard_rpc::codegen::Value));
            }
            self.visit_type(&field.ty);
        }
    }

    fn add(&mut self, ty: &Type, bounds: &TokenStream) {
        if mentions(ty, |it| self.is_parameter(it)) {
            self.all.extend(quote!(#ty: #bounds,));
        }
    }

    fn is_parameter(&self, ident: &Ident) -> bool {
        self.generics.type_params().any(|it| it.ident == *ident)
    }
}

impl Visit<'_> for Bounds<'_> {
    fn visit_type(&mut self, ty: &Type) {
        let (Type::Path(path), Some(last)) = (ty, last(ty)) else {
            return visit::visit_type(self, ty);
        };
        if path.qself.is_some() || self.is_parameter(&path.path.segments[0].ident) {
            // An `Arc` needs `Sync`, and may be hidden in another generic message.
            return self.add(
                ty,
                &quote!(::blixard_rpc::codegen::Value + ::core::marker::Sync),
            );
        }
        match (&*last.ident.to_string(), &arguments(last)[..]) {
            ("PhantomData", [marked]) => return self.add(marked, &quote!(::core::marker::Send)),
            ("HashMap" | "HashSet", [key, ..]) => {
                self.add(key, &quote!(::core::cmp::Eq + ::core::hash::Hash))
            }
            ("BTreeMap" | "BTreeSet", [key, ..]) => self.add(key, &quote!(::core::cmp::Ord)),
            ("RangeInclusive", [end]) => self.add(end, &quote!(::core::clone::Clone)),
            _ => {}
        }
        visit::visit_type(self, ty);
    }
}
