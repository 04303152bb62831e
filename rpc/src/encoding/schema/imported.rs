//! Declares the messages and enums of `.proto` files in an outline.

use std::collections::HashMap;

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use crate::encoding::outline::{
    Declaration, FieldKind, Form, Member, Numbering, Outline, without_prefix,
};

/// A type of a `.proto` file.
#[derive(Clone, Copy)]
pub(crate) enum Imported<'a> {
    Message(&'a DescriptorProto),
    Enum(&'a EnumDescriptorProto),
}

/// Types by their full names.
pub(super) type Catalog<'a> = HashMap<String, Imported<'a>>;

pub(super) fn catalog<'a>(files: impl Iterator<Item = &'a FileDescriptorProto>) -> Catalog<'a> {
    let mut catalog = Catalog::new();
    files.for_each(|it| index(it.package(), &it.message_type, &it.enum_type, &mut catalog));
    catalog
}

fn index<'a>(
    scope: &str,
    messages: &'a [DescriptorProto],
    enums: &'a [EnumDescriptorProto],
    out: &mut Catalog<'a>,
) {
    let full_name = |name| [scope, name].join(".").trim_start_matches('.').to_owned();
    out.extend(
        enums
            .iter()
            .map(|it| (full_name(it.name()), Imported::Enum(it))),
    );
    for message in messages {
        let name = full_name(message.name());
        index(&name, &message.nested_type, &message.enum_type, out);
        out.insert(name, Imported::Message(message));
    }
}

/// A field or a value of an enum, before its type has an index.
pub(super) struct Part<'a> {
    pub(super) number: i32,
    pub(super) name: &'a str,
    pub(super) kind: Option<FieldKind>,
    /// Full name of the message or the enum of the values.
    pub(super) type_name: &'a str,
}

impl<'a> Imported<'a> {
    /// Returns the fields or the values. `find` looks up the entries of maps.
    pub(super) fn parts(self, find: impl Fn(&str) -> Option<Self>) -> Vec<Part<'a>> {
        let field = |field: &'a FieldDescriptorProto| {
            let entry = match find(field.type_name()) {
                Some(Self::Message(it)) if it.options.as_ref().is_some_and(|it| it.map_entry()) => {
                    Some(&it.field[..])
                }
                _ => None,
            };
            Part {
                number: field.number(),
                name: field.name(),
                kind: Some(FieldKind::of(field, entry)),
                type_name: entry.and_then(<[_]>::last).unwrap_or(field).type_name(),
            }
        };
        match self {
            Self::Message(message) => message.field.iter().map(field).collect(),
            Self::Enum(of) => {
                let mut parts = Vec::from_iter(of.value.iter().map(|value| Part {
                    number: value.number(),
                    name: without_prefix(value.name(), of.name()),
                    kind: None,
                    type_name: "",
                }));
                // An alias has the number of an earlier value.
                parts.sort_by_key(|it| it.number);
                parts.dedup_by_key(|it| it.number);
                parts
            }
        }
    }

    /// Returns the declaration with these parts, whose types have their indexes.
    pub(super) fn declare(
        self,
        form: Form,
        parts: &[Part<'_>],
        outline: &mut Outline,
    ) -> Declaration {
        let members = parts.iter().map(|part| Member {
            number: part.number,
            numbering: Numbering::Chosen,
            name: outline.imported_name(part.name),
            kind: part.kind,
        });
        Declaration {
            form,
            members: members.collect(),
            name: outline.name(match self {
                Self::Message(it) => it.name(),
                Self::Enum(it) => it.name(),
            }),
            ..Declaration::default()
        }
    }
}
