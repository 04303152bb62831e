//! `#[derive(RpcError)]`: converts an error enum into a status with a code and a typed detail, and converts the status back into the same
//! enum.

mod expand;
mod model;
mod parse;

use proc_macro2::TokenStream;
use syn::DeriveInput;

use crate::errors::Errors;

/// Expands the derive on `input`, or reports all mistakes.
pub(crate) fn derive(input: &DeriveInput) -> TokenStream {
    let errors = Errors::default();
    let error = parse::rpc_error(input, &errors);
    match error {
        Some(error) if errors.is_empty() => {
            let gated = crate::gated::list_as_written(input);
            let mut expanded = expand::rpc_error(&error, gated.as_ref());
            expanded.extend(crate::serde_attributes::warnings(input));
            expanded
        }
        _ => errors.with(expand::fallback(input)),
    }
}
