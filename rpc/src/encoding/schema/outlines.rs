//! Creates the [`Outline`] of each method from its Rust types, and from the descriptors of the types that prost generated.

use std::{any::TypeId, collections::HashMap, sync::Arc};

use prost_types::{DescriptorProto, field_descriptor_proto::Type};

use super::{
    descriptor::{MethodInfo, ServiceInfo},
    descriptor_set::DescriptorSet,
    imported::{Catalog, Imported, catalog},
    types::{Body, Describe, Field, FieldType, Note, Of, Payload, Schema, TypeEntry, ValueType},
    wellknown,
};
use crate::encoding::outline::{
    Allowed, Cardinality, Declaration, FieldKind, Form, MAX_OUTLINE_BYTES, Member, Name, Numbering,
    Outline, ValueKind,
};

/// The outline of a method, and the full name and the Rust type of each detail of its errors.
pub(crate) type Outlined = (Outline, Vec<(String, TypeId)>);

/// Returns the outlines of all methods of a service.
pub(crate) fn outlines(service: &ServiceInfo) -> Vec<Outlined> {
    // Types of prost that an invalid set lacks are probed, like those of a service without a set.
    let set = service.file_descriptor_set;
    let set = set.and_then(|it| DescriptorSet::read(service.name, it).ok().map(Arc::new));
    let standard = wellknown::files();
    let catalog = catalog(standard.iter().chain(set.iter().flat_map(|it| it.files())));
    let outline = |method| outline(method, set.clone(), &catalog);
    service.methods.iter().map(outline).collect()
}

/// Returns the outline of a method whose response is the detail of an error, and whose request is unknown.
/// It has the names of all variants, and the data of only this one.
pub(crate) fn outline_of_error(detail: Describe, variant: &str) -> Outline {
    let (mut schema, standard) = (Schema::for_outline(), wellknown::files());
    detail(&mut schema);
    let catalog = catalog(standard.iter());
    let mut builder = Builder::new(&schema, &catalog);
    builder.outline.request = builder.refer(Source::Proto(""));
    builder.outline.response = builder.refer(Source::OneVariant(schema.last(), variant));
    builder.finish()
}

/// Returns the outline of a request and a response that a tool has read. Types without room stay unknown.
#[cfg(feature = "transcode")]
pub(crate) fn outline_of_messages(
    [request, response]: [&str; 2],
    catalog: &Catalog<'_>,
    room_bytes: usize,
) -> Outline {
    let schema = Schema::for_outline();
    fitted(&[room_bytes], |detailed| {
        let mut builder = Builder::new(&schema, catalog);
        (builder.detailed, builder.is_of_tool) = (detailed, true);
        builder.outline.request = builder.refer(Source::Proto(request));
        builder.outline.response = builder.refer(Source::Proto(response));
        builder.finish()
    })
}

fn outline(
    method: &MethodInfo,
    set: Option<Arc<DescriptorSet>>,
    catalog: &Catalog<'_>,
) -> Outlined {
    let mut schema = Schema::for_outline();
    let is_declared = set.as_ref().is_some_and(|it| it.declared().is_some());
    schema.set_descriptor_set(set);
    let describe = |schema: &mut Schema, describe: Describe| (describe(schema), schema.last());
    let request = describe(&mut schema, method.request).1;
    let response = describe(&mut schema, method.response).1;
    let mut errors = Vec::new();
    for (package, detail) in method.detail.into_iter().chain(schema.errors.clone()) {
        let (name, index) = describe(&mut schema, detail);
        let name = [package, &name]
            .join(".")
            .trim_start_matches('.')
            .to_owned();
        if !errors.contains(&(name.clone(), index)) {
            errors.push((name, index));
        }
    }
    let argument = method.argument.filter(|_| !method.client_streaming);
    let outline = fitted(&ROOM_BYTES, |detailed| {
        let mut builder = Builder::new(&schema, catalog);
        (builder.detailed, builder.is_declared) = (detailed, is_declared);
        builder.outline.request = builder.refer(Source::Whole(request, argument.map(|it| it.0)));
        builder.outline.response = builder.refer(Source::Whole(response, None));
        for (name, index) in &errors {
            let error = (Name::of(name), builder.refer(Source::Rust(*index)));
            builder.outline.errors.push(error);
        }
        builder.finish()
    });
    let errors = errors.into_iter();
    let errors = errors.filter_map(|(name, index)| Some((name, schema.rust_type(index)?)));
    (outline, errors.collect())
}

/// Returns the outline with the most [details](Builder::detailed) that needs no larger room than the one without details.
///
/// A server refuses an outline that a transport has no room for, although the types of both sides may be equal.
fn fitted(room_bytes: &[usize], build: impl Fn(usize) -> Outline) -> Outline {
    let bytes = |outline: &Outline| outline.encode().structure_bytes;
    let complete = build(usize::MAX);
    if bytes(&complete) <= room_bytes[0] {
        return complete;
    }
    let least_bytes = bytes(&build(0));
    let room_bytes = room_bytes.iter().find(|it| **it >= least_bytes);
    let fits = |it: &usize| room_bytes.is_some_and(|room| bytes(&build(*it)) <= *room);
    build(Vec::from_iter(1..=complete.types.len()).partition_point(fits))
}

/// Room for an outline: in a header of gRPC that no server has asked for, in one that a server has asked for, and over iroh.
const ROOM_BYTES: [usize; 3] = [4800, 10_500, MAX_OUTLINE_BYTES];

/// The origin of a declaration. Numbers are indexes in the schema.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Source<'a> {
    Rust(usize),
    /// A request or a response, with the name of the only argument.
    Whole(usize, Option<&'static str>),
    /// An enum, without the data of all variants except the one with this name.
    OneVariant(usize, &'a str),
    /// The fields of the variant at this position.
    Variant(usize, usize),
    /// The message or the enum of a `.proto` file with this full name.
    Proto(&'a str),
}

struct Builder<'a> {
    schema: &'a Schema,
    catalog: &'a Catalog<'a>,
    /// The messages within the types of prost that no file describes.
    probed: HashMap<&'a str, &'a DescriptorProto>,
    /// Number of declarations that may have details. Details are the names and enums of `.proto` files, and all probed types.
    detailed: usize,
    /// Whether a tool has read the types. No server has their id, so each declaration is a detail.
    is_of_tool: bool,
    /// Whether a `.proto` file declares the service, and so the number of an only argument.
    is_declared: bool,
    outline: Outline,
    /// The source of each declaration of the outline.
    sources: Vec<Source<'a>>,
    indexes: HashMap<Source<'a>, usize>,
}

impl<'a> Builder<'a> {
    fn new(schema: &'a Schema, catalog: &'a Catalog<'a>) -> Self {
        Self {
            schema,
            catalog,
            probed: HashMap::new(),
            detailed: usize::MAX,
            is_of_tool: false,
            is_declared: false,
            outline: Outline::default(),
            sources: Vec::new(),
            indexes: HashMap::new(),
        }
    }

    /// Declares all types that were referred to.
    fn finish(mut self) -> Outline {
        // Each declaration may add further sources. This needs no recursion, whatever the depth of the types.
        while let Some(&source) = self.sources.get(self.outline.types.len()) {
            let mut declaration = self.declaration(source);
            declaration.members.sort_by_key(|it| it.number);
            self.outline.types.push(declaration);
        }
        self.outline
    }

    /// Returns the index that the declaration of `source` has or will have.
    fn refer(&mut self, source: Source<'a>) -> usize {
        let source = match source {
            Source::Whole(index, _) if self.wrapped(index).is_none() => Source::Rust(index),
            source => source,
        };
        *self.indexes.entry(source).or_insert_with(|| {
            self.sources.push(source);
            self.sources.len() - 1
        })
    }

    /// Returns the type of a request or a response that is a value instead of a message.
    fn wrapped(&self, index: usize) -> Option<FieldType> {
        let entry = self.schema.types().get(index)?;
        match entry.body {
            Body::Single(of) => Some(of),
            Body::External { .. } => {
                let scalar = wellknown::wrapped(&entry.name)??;
                Some(FieldType::Singular(ValueType::scalar(scalar, "")))
            }
            _ => None,
        }
    }

    fn declaration(&mut self, source: Source<'a>) -> Declaration {
        let types = self.schema.types();
        match source {
            Source::Proto(name) => self.imported(name),
            // A handwritten `Message` may describe no type.
            Source::Rust(index) if index >= types.len() => Declaration::default(),
            Source::Rust(index) => self.of_rust(index, None),
            Source::OneVariant(index, name) => self.of_rust(index, Some(name)),
            Source::Whole(index, argument) => Declaration {
                form: Form::Struct,
                members: vec![Member {
                    number: 1,
                    numbering: match argument {
                        None => Numbering::Wrapped,
                        Some(_) if self.is_declared => Numbering::Chosen,
                        Some(_) => Numbering::Order,
                    },
                    name: self.outline.name(argument.unwrap_or("value")),
                    kind: self.wrapped(index).map(|of| self.kind(1, of)),
                }],
                ..Declaration::default()
            },
            Source::Variant(index, position) => {
                let entry = &types[index];
                let Body::Oneof { variants, .. } = &entry.body else {
                    unreachable!("only an enum with data has such a source");
                };
                let (info, payload) = (variants[position].info, &variants[position].payload);
                let Payload::Fields(fields) = payload else {
                    unreachable!("only a variant with fields has such a source");
                };
                let name = format!("{}.{}", entry.name, info.name);
                let members = self.fields(entry, info.tag, fields);
                self.named(Form::Struct, &name, (entry, info.tag), members)
            }
        }
    }

    fn of_rust(&mut self, index: usize, only_variant: Option<&str>) -> Declaration {
        let entry = &self.schema.types()[index];
        let (form, members) = match &entry.body {
            Body::Pending | Body::Single(_) => return Declaration::default(),
            Body::External { import: None } => return self.probed(index),
            Body::External { .. } => return self.imported(&entry.name),
            Body::Message(fields) => (Form::Struct, self.fields(entry, 0, fields)),
            Body::Oneof { variants, .. } => {
                let members = variants.iter().enumerate().map(|(position, variant)| {
                    let (tag, name) = (variant.info.tag as i32, variant.info.name);
                    if only_variant.is_some_and(|it| it != name) {
                        return self.member((entry, 0), tag, name, None);
                    }
                    let value = match variant.payload {
                        Payload::Value(value) => self.value(value),
                        Payload::Fields(_) => ValueKind {
                            declaration: self.refer(Source::Variant(index, position)),
                            ..ValueKind::of(Type::Message)
                        },
                    };
                    let cardinality = Cardinality::Variant;
                    let kind = Some(FieldKind { cardinality, value });
                    self.member((entry, 0), tag, name, kind)
                });
                (Form::Choice, members.collect())
            }
            Body::Enum { numbers, .. } => {
                let members = numbers.iter().map(|it| {
                    let name = variant_name(&entry.name, it.name);
                    self.member((entry, 0), it.number, &name, None)
                });
                (Form::Numbers, members.collect())
            }
        };
        self.named(form, &entry.name, (entry, 0), members)
    }

    /// Completes the declaration of a type, or of its variant with this tag.
    fn named(
        &mut self,
        form: Form,
        name: &str,
        (entry, tag): (&TypeEntry, u32),
        members: Vec<Member>,
    ) -> Declaration {
        let spelled = |name: &str| match form {
            Form::Numbers => camel(name),
            _ => plain(name).to_owned(),
        };
        let hash = |name: &str| Name::of(&spelled(name));
        for note in entry.notes {
            if let Note::RenamedFrom(_, _, name) = note {
                self.outline.name(&spelled(name));
            }
        }
        let gated = entry.notes.iter().filter_map(|note| match *note {
            Note::Gated(of, name) if of == tag => Some(hash(name)),
            _ => None,
        });
        let allowed = members
            .iter()
            .map(|it| (it.number, entry.allows(tag, it.number, hash)));
        let allowed = allowed.filter(|it| it.1 != Allowed::default()).collect();
        let (form, name) = if entry.notes.contains(&Note::Standard) {
            // The arguments of a range are compared as its fields.
            (
                Form::Standard,
                name.split_once("Of").map_or(name, |it| it.0),
            )
        } else if entry.notes.contains(&Note::Tuple(tag)) {
            (Form::Tuple, name)
        } else {
            (form, name)
        };
        Declaration {
            form,
            name: self.outline.name(name),
            members,
            gated: gated.collect(),
            allowed,
        }
    }

    fn fields(&mut self, entry: &TypeEntry, tag: u32, fields: &[Field]) -> Vec<Member> {
        let members = fields.iter().map(|Field { info, of }| {
            let kind = Some(self.kind(info.tag as i32, *of));
            let namesakes = fields
                .iter()
                .filter(|it| plain(it.info.name) == plain(info.name));
            let is_unused = info.name.starts_with('_') && namesakes.count() == 1;
            let name = if is_unused {
                plain(info.name)
            } else {
                info.name
            };
            self.member((entry, tag), info.tag as i32, name, kind)
        });
        members.collect()
    }

    fn member(
        &mut self,
        (entry, tag): (&TypeEntry, u32),
        number: i32,
        name: &str,
        kind: Option<FieldKind>,
    ) -> Member {
        let numbering = if entry.notes.contains(&Note::Chosen(tag, number)) {
            Numbering::Chosen
        } else if entry.is_wrapper() {
            Numbering::Wrapped
        } else {
            Numbering::Order
        };
        Member {
            number,
            numbering,
            name: self.outline.name(name),
            kind,
        }
    }

    /// Returns the kind of the field with this number in the next declaration.
    fn kind(&mut self, number: i32, of: FieldType) -> FieldKind {
        if of.value().is_option {
            self.outline
                .serde_options
                .insert((self.outline.types.len(), number));
        }
        let (cardinality, value) = match of {
            FieldType::Singular(value) => (Cardinality::One, value),
            FieldType::Optional(value) => (Cardinality::Optional, value),
            FieldType::Repeated(value) if value.is_in_set => (Cardinality::Set, value),
            FieldType::Repeated(value) => (Cardinality::List, value),
            FieldType::Map(key, value) => (Cardinality::Map(self.value(key)), value),
        };
        let value = self.value(value);
        FieldKind { cardinality, value }
    }

    fn value(&mut self, value: ValueType) -> ValueKind {
        ValueKind {
            proto: value.proto,
            nature: value.nature,
            declaration: match value.of {
                Of::Named(index) => self.refer(Source::Rust(index)),
                Of::Scalar(_) => 0,
            },
        }
    }

    /// Returns the declaration of a type of prost that no file describes.
    fn probed(&mut self, index: usize) -> Declaration {
        let derive = self.schema.probes.get(&index);
        let messages = derive.map_or(&[][..], |derive| derive());
        self.probed
            .extend(messages.iter().map(|(name, message)| (&name[..], message)));
        self.imported(messages.first().map_or("", |it| &it.0))
    }

    /// Returns the declaration of a message or an enum of a `.proto` file.
    fn imported(&mut self, full_name: &str) -> Declaration {
        let probed = self.probed.get(full_name).copied();
        let has_details = self.outline.types.len() < self.detailed;
        let found = self.find(full_name).filter(|it| {
            has_details
                || matches!(it, Imported::Message(_)) && probed.is_none() && !self.is_of_tool
        });
        let Some(found) = found else {
            return Declaration::default();
        };
        let mut parts = found.parts(|name| self.find(name));
        // A tool has turned the delimited fields of editions into groups, which a server's set calls messages.
        parts.retain(|it| {
            !self.is_of_tool || it.kind.is_none_or(|it| it.value.proto != Type::Group)
        });
        for part in &mut parts {
            if let Some(kind) = part.kind.as_mut().filter(|it| it.value.is_declared()) {
                kind.value.declaration = self.refer(Source::Proto(part.type_name));
            }
            if !has_details {
                part.name = "";
            }
        }
        let form = match full_name.trim_start_matches('.') {
            "google.protobuf.Duration" | "google.protobuf.Timestamp" => Form::Time,
            _ if probed.is_some_and(wellknown::is_time) => Form::Time,
            _ => Form::Imported,
        };
        found.declare(form, &parts, &mut self.outline)
    }

    fn find(&self, full_name: &str) -> Option<Imported<'a>> {
        let declared = self.catalog.get(full_name.trim_start_matches('.')).copied();
        declared.or_else(|| self.probed.get(full_name).map(|it| Imported::Message(it)))
    }
}

/// Returns the name of a field without the underscores that mark it as unused.
fn plain(name: &str) -> &str {
    name.trim_start_matches('_')
}

/// Returns `DarkBlue` for the value `COLOR_DARK_BLUE` of the enum `Color`, so that the name survives a renaming of the enum.
fn variant_name(of: &str, value: &str) -> String {
    // The values of an enum within a message have no prefix.
    let mut prefix = of.chars().filter(|it| *it != '_' && !of.contains('.'));
    camel(value.trim_start_matches(|it| it == '_' || prefix.next().is_some()))
}

fn camel(words: &str) -> String {
    let word = |it: &str| {
        let (first, rest) = it.split_at_checked(1).unwrap_or_default();
        first.to_owned() + &rest.to_ascii_lowercase()
    };
    words.split('_').map(word).collect()
}
