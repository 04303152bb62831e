//! Model of a valid message. The model cannot represent invalid input.

use proc_macro2::TokenStream;
use syn::{Ident, Member, Path, Type};

use super::target::Target;

/// Struct or enum with `#[message]`.
pub(super) struct Message {
    pub(super) ident: Ident,
    pub(super) target: Target,
    /// Whether a client writes the fields from borrowed arguments.
    pub(super) is_lent: bool,
    /// Whether the enum holds the arguments or an item of a stream. It then does not count towards the size of the item.
    pub(super) is_beside: bool,
    /// Name in protobuf.
    pub(super) proto_name: String,
    pub(super) docs: String,
    /// Message inside of which the type is declared in protobuf. Only an enum without data can have one.
    pub(super) within: Option<Ident>,
    pub(super) reserved: Reserved,
    pub(super) deprecated: bool,
    /// Whether the type is a struct without braces.
    pub(super) is_unit: bool,
    /// Whether the fields may be unaligned, so that code must copy them instead of borrowing them.
    pub(super) is_packed: bool,
    /// Members that `#[cfg]` may have removed: names of fields or variants, and `Variant::field`.
    pub(super) gated: Vec<Path>,
    pub(super) kind: Kind,
}

impl Message {
    /// Returns whether the type, a field or a variant is deprecated.
    pub(super) fn has_deprecated(&self) -> bool {
        let any = |fields: &[Field]| fields.iter().any(|field| field.deprecated);
        self.deprecated
            || match &self.kind {
                Kind::Struct(fields) => any(fields),
                Kind::Oneof { variants, .. } => variants.iter().any(|variant| {
                    variant.deprecated
                        || matches!(&variant.payload, Payload::Fields { fields, .. } if any(fields))
                }),
                Kind::Enum { numbers, .. } => numbers.iter().any(|number| number.deprecated),
                Kind::Newtype { .. } => false,
            }
    }
}

/// Numbers and names of removed items, which cannot be used again.
#[derive(Default)]
pub(super) struct Reserved {
    /// First and last number of each range, both inclusive.
    pub(super) numbers: Vec<(i32, i32)>,
    pub(super) names: Vec<String>,
}

impl Reserved {
    pub(super) fn is_empty(&self) -> bool {
        self.numbers.is_empty() && self.names.is_empty()
    }
}

/// Differences between versions that a field or a variant allows.
#[derive(Default)]
pub(super) struct Allowed {
    pub(super) may_be_missing: bool,
    pub(super) may_be_ignored: bool,
    pub(super) former_names: Vec<Ident>,
}

/// Kind of a message type.
pub(super) enum Kind {
    /// Struct.
    Struct(Vec<Field>),
    /// Enum with data.
    Oneof {
        variants: Vec<Variant>,
        /// Variant for values that only newer peers know, and its position among all variants.
        unknown: Option<(Ident, usize)>,
    },
    /// Struct around one value, which is sent like the value.
    Newtype {
        ty: Box<Type>,
        /// Whether the type is written as a list or a set.
        is_list: bool,
    },
    /// Enum without data.
    Enum {
        numbers: Vec<Number>,
        /// Variant that keeps unknown numbers, and its position among all variants.
        unknown: Option<(Ident, usize)>,
    },
}

/// Field of a struct or of a variant.
pub(super) struct Field {
    /// Name in the schema, such as `field0` in a tuple.
    pub(super) ident: Ident,
    pub(super) member: Member,
    /// Type behind the reference, if the argument is a borrowed slice.
    pub(super) borrowed: Option<TokenStream>,
    pub(super) docs: String,
    pub(super) tag: u32,
    /// Whether the source states the tag.
    pub(super) is_chosen: bool,
    pub(super) allowed: Allowed,
    pub(super) ty: Type,
    /// Trait that sends the field, below the runtime's module.
    pub(super) by: TokenStream,
    /// `false` with `#[not_sent]`.
    pub(super) is_sent: bool,
    pub(super) deprecated: bool,
}

/// Variant of an enum with data.
pub(super) struct Variant {
    pub(super) ident: Ident,
    pub(super) docs: String,
    pub(super) tag: u32,
    /// Whether the source states the tag.
    pub(super) is_chosen: bool,
    pub(super) allowed: Allowed,
    pub(super) payload: Payload,
    pub(super) deprecated: bool,
}

/// Data of a variant.
pub(super) enum Payload {
    Unit,
    Value {
        ty: Box<Type>,
        /// Trait that sends the value, below the runtime's module.
        by: TokenStream,
    },
    Fields {
        fields: Vec<Field>,
        reserved: Reserved,
    },
}

/// Variant of an enum without data.
pub(super) struct Number {
    pub(super) ident: Ident,
    pub(super) docs: String,
    pub(super) number: i32,
    /// Whether the source states the number.
    pub(super) is_chosen: bool,
    pub(super) allowed: Allowed,
    pub(super) deprecated: bool,
}

/// Returns whether the fields have no names in Rust.
pub(super) fn is_tuple(fields: &[Field]) -> bool {
    fields
        .iter()
        .any(|it| matches!(it.member, Member::Unnamed(_)))
}

/// Returns the trait that sends the only value of a variant, unless an attribute names another.
pub(super) fn present() -> TokenStream {
    quote::quote!(Sendable<__rpc::Way<{ __rpc::PRESENT }>>)
}

/// Returns the name in protobuf: the Rust name without `r#`.
pub(super) fn name(ident: &Ident) -> String {
    let name = ident.to_string();
    name.strip_prefix("r#").map(str::to_owned).unwrap_or(name)
}

/// Returns the name in snake case: `PutAll` becomes `put_all`, `HTTPServer` becomes `http_server`.
pub(super) fn snake(ident: &Ident) -> String {
    snake_case(&name(ident))
}

pub(super) fn snake_case(name: &str) -> String {
    let chars: Vec<char> = name.chars().collect();
    let mut out = String::new();
    for (at, &char) in chars.iter().enumerate() {
        let before = at.checked_sub(1).map(|at| chars[at]);
        let after = chars.get(at + 1);
        let starts_word = char.is_uppercase()
            && before.is_some_and(|before| {
                before.is_lowercase()
                    || before.is_ascii_digit()
                    || (before.is_uppercase() && after.is_some_and(|after| after.is_lowercase()))
            });
        if starts_word {
            out.push('_');
        }
        out.extend(char.to_lowercase());
    }
    out
}

/// Returns the name in protobuf of a variant of the enum `of`, which has no data. The values of an enum share the scope of the enum. In a
/// package, the name therefore begins with the name of the enum, like `STATE_RUNNING`. Inside of a message, the prefix is left out.
pub(super) fn value_name(of: &str, within: bool, variant: &Ident) -> String {
    let value = snake(variant).to_uppercase();
    if within {
        value
    } else {
        format!("{}_{value}", snake_case(of).to_uppercase())
    }
}

/// Maximum field number in protobuf.
pub(super) const MAX_TAG: u32 = (1 << 29) - 1;

#[cfg(test)]
mod tests {
    use proc_macro2::Span;

    use super::*;

    #[test]
    fn names_in_snake_case() {
        for (rust, proto) in [
            ("Put", "put"),
            ("PutAll", "put_all"),
            ("HTTPServer", "http_server"),
            ("Utf8Text", "utf8_text"),
            ("V2", "v2"),
            ("A", "a"),
            ("Already_snake", "already_snake"),
        ] {
            assert_eq!(snake(&Ident::new(rust, Span::call_site())), proto);
        }
    }
}
