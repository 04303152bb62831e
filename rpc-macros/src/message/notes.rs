//! Generates the facts about a type's members that its comparison with a peer's type needs.

use proc_macro2::{Literal, TokenStream};
use quote::quote;
use syn::Ident;

use super::model::{Allowed, Field, Kind, Message, Payload, is_tuple, name, snake};

/// Generates the constant `NOTES`, unless the type has none.
pub(super) fn notes(message: &Message) -> Option<TokenStream> {
    let mut notes = Notes {
        message,
        all: Vec::from_iter(message.target.is_generic().then(|| quote!(Generic))),
    };
    match &message.kind {
        Kind::Struct(fields) => notes.fields(0, None, fields),
        Kind::Oneof { variants, .. } => {
            let members = variants
                .iter()
                .map(|it| (&it.ident, it.tag as i32, it.is_chosen, &it.allowed));
            notes.add(0, None, members.collect(), name);
            for variant in variants {
                if let Payload::Fields { fields, .. } = &variant.payload {
                    notes.fields(variant.tag, Some(&variant.ident), fields);
                }
            }
        }
        Kind::Enum { numbers, .. } => {
            let members = numbers
                .iter()
                .map(|it| (&it.ident, it.number, it.is_chosen, &it.allowed));
            notes.add(0, None, members.collect(), |it| snake(it).to_uppercase());
        }
        Kind::Newtype { .. } => {}
    }
    let all = notes.all;
    (!all.is_empty())
        .then(|| quote!(const NOTES: &'static [__rpc::Note] = &[#(__rpc::Note::#all),*];))
}

struct Notes<'a> {
    message: &'a Message,
    all: Vec<TokenStream>,
}

impl Notes<'_> {
    fn fields(&mut self, tag: u32, variant: Option<&Ident>, fields: &[Field]) {
        let members = fields
            .iter()
            .map(|it| (&it.ident, it.tag as i32, it.is_chosen, &it.allowed));
        self.add(tag, variant, members.collect(), name);
        let tag = Literal::u32_unsuffixed(tag);
        self.all
            .extend(is_tuple(fields).then(|| quote!(Tuple(#tag))));
        let unsent = fields
            .iter()
            .filter(|it| !it.is_sent)
            .map(|it| name(&it.ident));
        self.all.extend(unsent.map(|it| quote!(Gated(#tag, #it))));
    }

    /// Adds the notes of the type's members, or of the fields of its variant with this tag.
    fn add(
        &mut self,
        tag: u32,
        variant: Option<&Ident>,
        members: Vec<(&Ident, i32, bool, &Allowed)>,
        text: fn(&Ident) -> String,
    ) {
        let tag = Literal::u32_unsuffixed(tag);
        for (_, number, is_chosen, allowed) in &members {
            let number = Literal::i32_unsuffixed(*number);
            let flags = [
                is_chosen.then(|| quote!(Chosen(#tag, #number))),
                allowed
                    .may_be_missing
                    .then(|| quote!(EmptyIfMissing(#tag, #number))),
                allowed
                    .may_be_ignored
                    .then(|| quote!(Ignorable(#tag, #number))),
            ];
            let names = allowed.former_names.iter().map(text);
            let names = names.map(|it| quote!(RenamedFrom(#tag, #number, #it)));
            self.all.extend(flags.into_iter().flatten().chain(names));
        }
        for path in &self.message.gated {
            let mut names = path.segments.iter().rev().map(|it| &it.ident);
            if let Some(member) = names.next()
                && names.next() == variant
                && members.iter().all(|it| it.0 != member)
            {
                let text = text(member);
                self.all.push(quote!(Gated(#tag, #text)));
            }
        }
    }
}
