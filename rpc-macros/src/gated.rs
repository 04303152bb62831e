//! Lists the fields and variants with `#[cfg]` for the derive of a message, which sees only those of its own build.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Data, DeriveInput, Fields};

/// Returns the attribute that names these members of a type, unless it has none.
pub(crate) fn list(input: &DeriveInput) -> Option<TokenStream> {
    let has_cfg = |attrs: &[Attribute]| attrs.iter().any(|it| it.path().is_ident("cfg"));
    let of_fields = |fields: &Fields, prefix: TokenStream| {
        let gated = fields.iter().filter(|it| has_cfg(&it.attrs));
        let names = gated.flat_map(|it| &it.ident);
        quote!(#(#prefix #names,)*)
    };
    let mut names = TokenStream::new();
    match &input.data {
        Data::Struct(data) => names = of_fields(&data.fields, quote!()),
        Data::Enum(data) => {
            for variant in &data.variants {
                let ident = &variant.ident;
                names.extend(has_cfg(&variant.attrs).then(|| quote!(#ident,)));
                names.extend(of_fields(&variant.fields, quote!(#ident::)));
            }
        }
        Data::Union(_) => {}
    }
    (!names.is_empty()).then(|| quote!(#[message_gated(#names)]))
}

/// Does the same for the input of a derive. The compiler has removed members from it, so this reads
/// the text of the enum. An enum that a macro assembles may have no such text.
pub(crate) fn list_as_written(input: &DeriveInput) -> Option<TokenStream> {
    let Data::Enum(data) = &input.data else {
        return None;
    };
    let text = data.brace_token.span.join().source_text()?;
    // The compiler prints errors for text that it cannot split into tokens, such as a part of an item.
    let is_whole = text.starts_with('{') && text.ends_with('}') && text.contains("cfg");
    list(&syn::parse_str(&is_whole.then(|| format!("enum Written {text}"))?).ok()?)
}
