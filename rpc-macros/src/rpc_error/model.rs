//! Model of a valid error enum.

use syn::{Attribute, Ident, LitStr, Member, Type};

/// Enum of the errors of a method.
pub(super) struct RpcError {
    pub(super) ident: Ident,
    /// Doc comment and reserved items, which belong to the detail.
    pub(super) attrs: Vec<Attribute>,
    /// Package of the detail, which may be empty.
    pub(super) package: String,
    /// Type URL of the detail: `type.googleapis.com/bank.v1.BankErrorDetail`.
    pub(super) type_url: String,
    /// Whether `Display` and `Error` are generated from the messages of the variants.
    pub(super) has_display: bool,
    /// All variants except the variant that holds a status.
    pub(super) variants: Vec<Variant>,
    /// Variant that holds every status without a matching detail.
    pub(super) other_statuses: Ident,
    /// Whether thiserror implements `From<Status>`, because that variant has `#[from]`.
    pub(super) has_from: bool,
    /// Errors that convert into that variant, through a status.
    pub(super) converted: Vec<Type>,
}

/// Variant of the error enum, which is sent as a variant of the detail.
pub(super) struct Variant {
    pub(super) ident: Ident,
    /// `#[cfg]` attributes, which are repeated on all code that is generated for the variant.
    pub(super) cfgs: Vec<Attribute>,
    /// Tag and doc comment, which `#[message]` reads.
    pub(super) attrs: Vec<Attribute>,
    /// Variant of `Code`.
    pub(super) code: Ident,
    pub(super) message: Option<LitStr>,
    /// The format string of `message` or of thiserror, which is empty without both.
    pub(super) text: String,
    pub(super) fields: Vec<Field>,
    /// Positions of the fields that hold other errors, in a variant of thiserror. They need not be sendable.
    pub(super) causes: Vec<usize>,
    /// Positions of the causes and of the fields with `#[not_sent]` that the message may print.
    pub(super) printed: Vec<usize>,
    /// Whether the source states the code.
    pub(super) has_code: bool,
}

/// Field of a variant, which is also a field of the detail.
pub(super) struct Field {
    /// Tag and doc comment, which `#[message]` reads.
    pub(super) attrs: Vec<Attribute>,
    pub(super) member: Member,
    pub(super) ty: Type,
}
