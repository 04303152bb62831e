//! `#[derive(RpcError)]`: converts an error enum into a status with a code and a typed detail, and converts the status back into the same
//! enum.

mod expand;
mod model;
mod parse;

use proc_macro2::TokenStream;
use syn::{DeriveInput, Variant};

use self::model::RpcError;
use crate::{
    errors::Errors,
    serde_attributes::{self, Sent, Serializer},
};

/// Expands the derive on `input`, or reports all mistakes.
pub(crate) fn derive(input: &DeriveInput) -> TokenStream {
    let errors = Errors::default();
    let error = parse::rpc_error(input, &errors);
    match error {
        Some(error) if errors.is_empty() => {
            let gated = crate::gated::list_as_written(input);
            let mut expanded = expand::rpc_error(&error, gated.as_ref());
            let sent = |variant: &Variant| sent(&error, variant);
            expanded.extend(serde_attributes::errors(input, Serializer::Unseen, sent));
            expanded
        }
        _ => errors.with(expand::fallback(input)),
    }
}

/// Returns when a variant is sent as a detail. The variant for other statuses is none, and a variant stays local with a cause that cannot be sent.
fn sent(error: &RpcError, variant: &Variant) -> Sent {
    match error.variants.iter().find(|own| own.ident == variant.ident) {
        Some(own) => Sent::IfValues(
            own.causes
                .iter()
                .map(|at| own.fields[*at].ty.clone())
                .collect(),
        ),
        None => Sent::Never,
    }
}
