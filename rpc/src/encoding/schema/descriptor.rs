//! Creates the protobuf descriptor of a file from the services of a package. The module `set` selects the files, and `print` formats them.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto, EnumValueOptions,
    FieldDescriptorProto, FieldOptions, FileDescriptorProto, MessageOptions, MethodDescriptorProto,
    MethodOptions, OneofDescriptorProto, ServiceDescriptorProto, ServiceOptions, SourceCodeInfo,
    descriptor_proto, enum_descriptor_proto,
    field_descriptor_proto::{Label, Type},
    method_options::IdempotencyLevel,
    source_code_info::Location,
};

use super::{
    descriptor_set::DescriptorSet,
    docs::without_links,
    error::SchemaError,
    types::{
        Body, Describe, Field, FieldType, NumberInfo, Of, Payload, Reserved, Schema, TypeEntry,
        ValueType, Variant,
    },
};
use crate::encoding::outline::{ALWAYS_SET, FROM_RUST, is_key};

/// Description of a service.
#[derive(Clone, Debug)]
pub(crate) struct ServiceInfo {
    /// Full name with the package.
    pub name: &'static str,
    /// Doc comment.
    pub docs: &'static str,
    /// Methods.
    pub methods: Vec<MethodInfo>,
    /// Whether the service exists only for older clients.
    pub deprecated: bool,
    /// Encoded descriptor set of an existing `.proto` file that the service uses.
    pub file_descriptor_set: Option<&'static [u8]>,
}

impl ServiceInfo {
    /// Returns the package, and the name without the package.
    pub(super) fn split_name(&self) -> (&'static str, &'static str) {
        self.name.rsplit_once('.').unwrap_or(("", self.name))
    }
}

/// Description of a method.
#[derive(Clone, Debug)]
pub(crate) struct MethodInfo {
    /// Name.
    pub name: &'static str,
    /// Doc comment.
    pub docs: &'static str,
    /// Describes the request type.
    pub request: Describe,
    /// Name and doc comment of the argument, if there is exactly one.
    pub argument: Option<(&'static str, &'static str)>,
    /// Describes the response type.
    pub response: Describe,
    /// Package and description of the type that the method's errors carry, if any.
    pub detail: Option<(&'static str, Describe)>,
    /// Whether the client sends a stream.
    pub client_streaming: bool,
    /// Whether the server sends a stream.
    pub server_streaming: bool,
    /// Whether a call can safely be sent twice.
    pub idempotent: bool,
    /// Whether a call changes nothing on the server.
    pub no_side_effects: bool,
    /// Whether the method exists only for older clients.
    pub deprecated: bool,
}

impl MethodInfo {
    /// Returns the level of a method that is idempotent.
    fn idempotency(&self) -> IdempotencyLevel {
        if self.no_side_effects {
            IdempotencyLevel::NoSideEffects
        } else {
            IdempotencyLevel::Idempotent
        }
    }

    /// Describes the request and response types, and returns their full names.
    pub(super) fn describe(&self, service: &str, schema: &mut Schema) -> (String, String) {
        let mut describe = |what: &str, many, describe: Describe, field| {
            let described = describe(schema);
            let name = format!("{service}{}{what}", self.name);
            let article = if many { "a" } else { "the" };
            let what = format!("{article} {} of `{}`", what.to_lowercase(), self.name);
            schema.wrap(described, &name, what, field)
        };
        // In a stream, the name of the argument refers to all messages, and not to a single one.
        let argument = self.argument.filter(|_| !self.client_streaming);
        (
            describe(
                "Request",
                self.client_streaming,
                self.request,
                argument.unwrap_or(("value", "")),
            ),
            describe(
                "Response",
                self.server_streaming,
                self.response,
                ("value", ""),
            ),
        )
    }
}

/// Treatment of types that prost generated from an unknown `.proto` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unknown {
    /// The type is referenced by name, and a comment asks the reader to import its file. Suitable for people.
    Named,
    /// The type is declared as a message without fields, so that all references can be resolved. Suitable for programs.
    Declared,
    /// The type causes an error. Suitable for files that must be complete.
    Refused,
}

/// Describes services of one package, each with its descriptor set, and all messages that they use.
///
/// Doc comments are stored in the source information.
pub(super) fn describe(
    package: &str,
    services: &[(&ServiceInfo, Option<Arc<DescriptorSet>>)],
    unknown: Unknown,
) -> Result<FileDescriptorProto, SchemaError> {
    let mut schema = Schema::new(package);
    let mut described = Vec::new();
    for (service, descriptors) in services {
        schema.set_descriptor_set(descriptors.clone());
        let (_, name) = service.split_name();
        let methods: Vec<_> = service
            .methods
            .iter()
            .map(|method| (method, method.describe(name, &mut schema)))
            .collect();
        described.push((service, methods));
    }
    // Types that only errors carry are included for clients that read them.
    for (service, _) in services {
        for (_, describe) in service
            .methods
            .iter()
            .filter_map(|method| method.detail)
            .filter(|(of, _)| *of == package)
        {
            describe(&mut schema);
        }
    }
    schema.check_missing()?;
    let mut file = File {
        schema: &schema,
        out: FileDescriptorProto {
            name: Some(file_name(package)),
            package: (!package.is_empty()).then(|| package.to_owned()),
            syntax: Some("proto3".to_owned()),
            ..FileDescriptorProto::default()
        },
        locations: Vec::new(),
        symbols: HashMap::new(),
        unknown,
    };
    for (service, methods) in described {
        let (_, name) = service.split_name();
        file.claim(name, format!("the service {name}"))?;
        file.service(name, service, &methods);
    }
    // Messages are added before the enums that are declared within them.
    let (within, own): (Vec<_>, Vec<_>) = schema
        .types()
        .iter()
        .partition(|entry| schema.outer(entry).is_some());
    for entry in own.into_iter().chain(within) {
        file.entry(entry)?;
    }
    file.externals()?;
    file.remark(vec![SYNTAX], FROM_RUST);
    let File {
        mut out, locations, ..
    } = file;
    out.source_code_info = Some(SourceCodeInfo {
        location: locations,
    });
    Ok(out)
}

/// A file descriptor that is being created.
struct File<'a> {
    schema: &'a Schema,
    out: FileDescriptorProto,
    locations: Vec<Location>,
    /// Names that are used in the package, with a description of each.
    symbols: HashMap<String, String>,
    unknown: Unknown,
}

impl File<'_> {
    fn claim(&mut self, name: &str, what: impl Into<String>) -> Result<(), SchemaError> {
        let what = what.into();
        if let Some(first) = self.symbols.get(name) {
            return Err(SchemaError::clash(name, first, &what));
        }
        self.symbols.insert(name.to_owned(), what);
        Ok(())
    }

    fn service(
        &mut self,
        name: &str,
        service: &ServiceInfo,
        methods: &[(&MethodInfo, (String, String))],
    ) {
        let place = place(self.out.service.len());
        self.comment(&[SERVICE, place], service.docs);
        let methods = methods
            .iter()
            .zip(0..)
            .map(|((method, (request, response)), at)| {
                self.comment(&[SERVICE, place, METHOD, at], method.docs);
                MethodDescriptorProto {
                    name: Some(method.name.to_owned()),
                    input_type: Some(self.reference(request)),
                    output_type: Some(self.reference(response)),
                    options: (method.idempotent || method.deprecated).then(|| MethodOptions {
                        deprecated: method.deprecated.then_some(true),
                        idempotency_level: method.idempotent.then(|| method.idempotency().into()),
                        ..MethodOptions::default()
                    }),
                    client_streaming: method.client_streaming.then_some(true),
                    server_streaming: method.server_streaming.then_some(true),
                }
            })
            .collect();
        self.out.service.push(ServiceDescriptorProto {
            name: Some(name.to_owned()),
            method: methods,
            options: service.deprecated.then(|| ServiceOptions {
                deprecated: Some(true),
                ..ServiceOptions::default()
            }),
        });
    }

    fn entry(&mut self, entry: &TypeEntry) -> Result<(), SchemaError> {
        let name = entry.name.rsplit('.').next().unwrap_or(&entry.name);
        // Claims the name and adds the comment of a message. Enums are handled separately.
        let begin = |file: &mut Self| {
            file.claim(name, entry.rust.clone())?;
            let path = [MESSAGE, place(file.out.message_type.len())];
            file.comment(&path, &entry.docs);
            Ok(path)
        };
        let message = match &entry.body {
            // All types are described before the schema is read.
            Body::Pending | Body::External { .. } | Body::Single(_) => return Ok(()),
            Body::Enum { numbers, .. } => return self.enumeration(entry, name, numbers),
            Body::Message(fields) => {
                let path = begin(self)?;
                self.message(&path, (entry, 0), &entry.name, name, fields)
            }
            Body::Oneof {
                name: oneof,
                variants,
                ..
            } => {
                let path = begin(self)?;
                self.oneof(&path, entry, name, oneof, variants)
            }
        };
        self.out.message_type.push(DescriptorProto {
            options: entry.deprecated.then(|| MessageOptions {
                deprecated: Some(true),
                ..MessageOptions::default()
            }),
            ..reserving(message, entry.reserved)
        });
        Ok(())
    }

    fn enumeration(
        &mut self,
        entry: &TypeEntry,
        name: &str,
        numbers: &[NumberInfo],
    ) -> Result<(), SchemaError> {
        let outer = self.schema.outer(entry);
        let scope = outer.map_or_else(String::new, |outer| format!("{outer}."));
        self.claim(&format!("{scope}{name}"), entry.rust.clone())?;
        let outer = outer.map(|outer| self.place_of(outer));
        let path = match outer {
            None => vec![ENUM, place(self.out.enum_type.len())],
            Some(at) => {
                let before = self.out.message_type[at].enum_type.len();
                vec![MESSAGE, place(at), NESTED_ENUM, place(before)]
            }
        };
        self.comment(&path, &entry.docs);
        // Proto3 requires that the first value has the number 0.
        let mut ordered: Vec<&NumberInfo> = numbers.iter().collect();
        ordered.sort_by_key(|number| number.number != 0);
        let mut values = Vec::from_iter(zero(name, numbers));
        for (number, at) in ordered.into_iter().zip(place(values.len())..) {
            self.claim(
                &format!("{scope}{}", number.name),
                format!("a variant of {}", entry.rust),
            )?;
            let docs = with_allowed(number.docs, (entry, 0), number.number);
            self.comment_below(&path, &[ENUM_VALUE, at], &docs);
            values.push(EnumValueDescriptorProto {
                name: Some(number.name.to_owned()),
                number: Some(number.number),
                options: number.deprecated.then(|| EnumValueOptions {
                    deprecated: Some(true),
                    ..EnumValueOptions::default()
                }),
            });
        }
        // The value 0 always exists, so it cannot be reserved.
        let ranges = entry
            .reserved
            .numbers
            .iter()
            .flat_map(|&(first, last)| [(first, last.min(-1)), (first.max(1), last)]);
        let ranges = ranges
            .filter(|(first, last)| first <= last)
            .map(|(first, last)| enum_descriptor_proto::EnumReservedRange {
                start: Some(first),
                end: Some(last),
            });
        let names = entry.reserved.names.iter();
        let described = EnumDescriptorProto {
            name: Some(name.to_owned()),
            value: values,
            options: entry.deprecated.then(|| EnumOptions {
                deprecated: Some(true),
                ..EnumOptions::default()
            }),
            reserved_range: ranges.collect(),
            reserved_name: names.map(|name| (*name).to_owned()).collect(),
        };
        match outer {
            None => self.out.enum_type.push(described),
            Some(at) => self.out.message_type[at].enum_type.push(described),
        }
        Ok(())
    }

    /// Returns the index of a message. A message that the service does not use is added for the enums that are declared within it.
    fn place_of(&mut self, message: &str) -> usize {
        let messages = &mut self.out.message_type;
        let known = messages.iter().position(|known| known.name() == message);
        known.unwrap_or_else(|| {
            messages.push(empty_message(message));
            messages.len() - 1
        })
    }

    /// Describes a struct, or a variant with fields. `owner` has the type, and the tag of the variant or 0.
    fn message(
        &mut self,
        path: &[i32],
        owner: (&TypeEntry, u32),
        full_name: &str,
        name: &str,
        fields: &[Field],
    ) -> DescriptorProto {
        let mut out = empty_message(name);
        for (field, at) in fields.iter().zip(0..) {
            let number = field.info.tag as i32;
            self.comment_below(
                path,
                &[FIELD, at],
                &with_allowed(field.info.docs, owner, number),
            );
            if matches!(field.of, FieldType::Singular(value) if value.is_message() && !value.is_option)
            {
                self.remark([path, &[FIELD, at]].concat(), ALWAYS_SET);
            }
            let (label, value) = match field.of {
                FieldType::Singular(value) | FieldType::Optional(value) => (Label::Optional, value),
                FieldType::Repeated(value) => (Label::Repeated, value),
                FieldType::Map(key, value) => {
                    let entry = format!("{}Entry", camel(field.info.name, true));
                    out.nested_type.push(DescriptorProto {
                        name: Some(entry.clone()),
                        field: vec![
                            self.field("key", 1, Label::Optional, key),
                            self.field("value", 2, Label::Optional, value),
                        ],
                        // With other keys, the field is a list of entries, which has the same bytes as a map.
                        options: is_key(key.proto).then(|| MessageOptions {
                            map_entry: Some(true),
                            ..MessageOptions::default()
                        }),
                        ..DescriptorProto::default()
                    });
                    out.field.push(FieldDescriptorProto {
                        options: deprecated_field(field.info.deprecated),
                        type_name: Some(format!(".{full_name}.{entry}")),
                        ..self.field(
                            field.info.name,
                            field.info.tag,
                            Label::Repeated,
                            ValueType::scalar(Type::Message, ""),
                        )
                    });
                    continue;
                }
            };
            let mut described = self.field(field.info.name, field.info.tag, label, value);
            described.options = deprecated_field(field.info.deprecated);
            if matches!(field.of, FieldType::Optional(_)) && value.proto != Type::Message {
                described.proto3_optional = Some(true);
                described.oneof_index = Some(place(out.oneof_decl.len()));
                out.oneof_decl.push(OneofDescriptorProto {
                    name: Some(format!("_{}", field.info.name)),
                    options: None,
                });
            }
            out.field.push(described);
        }
        out
    }

    /// Describes an enum with data.
    fn oneof(
        &mut self,
        path: &[i32],
        entry: &TypeEntry,
        name: &str,
        oneof: &str,
        variants: &[Variant],
    ) -> DescriptorProto {
        let mut out = empty_message(name);
        out.oneof_decl.push(OneofDescriptorProto {
            name: Some(oneof.to_owned()),
            options: None,
        });
        for (variant, at) in variants.iter().zip(0..) {
            let info = variant.info;
            let docs = with_allowed(info.docs, (entry, 0), info.tag as i32);
            self.comment_below(path, &[FIELD, at], &docs);
            let mut field = match &variant.payload {
                Payload::Value(value) => self.field(info.field, info.tag, Label::Optional, *value),
                Payload::Fields(fields) => {
                    let nested_name = format!("{}.{}", entry.name, info.name);
                    let nested_path = [path, &[NESTED, place(out.nested_type.len())]].concat();
                    let nested = self.message(
                        &nested_path,
                        (entry, info.tag),
                        &nested_name,
                        info.name,
                        fields,
                    );
                    out.nested_type.push(reserving(nested, info.reserved));
                    FieldDescriptorProto {
                        type_name: Some(format!(".{nested_name}")),
                        ..self.field(
                            info.field,
                            info.tag,
                            Label::Optional,
                            ValueType::scalar(Type::Message, ""),
                        )
                    }
                }
            };
            field.oneof_index = Some(0);
            field.options = deprecated_field(info.deprecated);
            out.field.push(field);
        }
        out
    }

    fn field(&self, name: &str, tag: u32, label: Label, value: ValueType) -> FieldDescriptorProto {
        FieldDescriptorProto {
            name: Some(name.to_owned()),
            number: Some(tag as i32),
            label: Some(label.into()),
            r#type: Some(value.proto.into()),
            type_name: match value.of {
                Of::Named(_) => Some(self.reference(self.schema.name_of(value))),
                Of::Scalar(_) => None,
            },
            json_name: Some(camel(name, false)),
            ..FieldDescriptorProto::default()
        }
    }

    /// Returns the reference to the type with this full name.
    fn reference(&self, name: &str) -> String {
        let package = self.out.package();
        let here = self.unknown == Unknown::Declared && !package.is_empty();
        if here && self.types_not_found().any(|entry| entry.name == name) {
            return format!(".{package}.{name}");
        }
        format!(".{name}")
    }

    /// Returns the types whose file is not known.
    fn types_not_found(&self) -> impl Iterator<Item = &TypeEntry> {
        self.schema
            .types()
            .iter()
            .filter(|entry| matches!(entry.body, Body::External { import: None }))
    }

    /// Imports the files of external types that are used, and handles types whose file is not known.
    fn externals(&mut self) -> Result<(), SchemaError> {
        let mut used = HashSet::new();
        for method in self.out.service.iter().flat_map(|service| &service.method) {
            used.extend([method.input_type(), method.output_type()]);
        }
        types_of(&self.out.message_type, &mut used);
        let schema = self.schema;
        let mut imports = BTreeSet::new();
        for entry in schema.types() {
            if let Body::External {
                import: Some(import),
            } = &entry.body
                && used
                    .iter()
                    .any(|name| name.strip_prefix('.') == Some(&entry.name))
            {
                imports.insert(import.clone());
            }
        }
        self.out.dependency = imports.into_iter().collect();
        let mut detached = Vec::new();
        let not_found: Vec<_> = self
            .types_not_found()
            .map(|it| (it.name.clone(), it.rust.clone()))
            .collect();
        for (name, rust) in not_found {
            match self.unknown {
                Unknown::Refused => return Err(SchemaError::unknown(&rust)),
                Unknown::Named => detached.push(format!(
                    " {name} is declared where prost generated {rust} from: import that file.\n"
                )),
                Unknown::Declared => {
                    self.claim(&name, rust.clone())?;
                    let path = [MESSAGE, place(self.out.message_type.len())];
                    self.comment(
                        &path,
                        &format!(
                            "Stands for what prost generated {rust} from. Its fields are not known here: the service that uses it does not \
                             name a `file_descriptor_set`."
                        ),
                    );
                    self.out.message_type.push(empty_message(&name));
                }
            }
        }
        if !detached.is_empty() {
            self.locations.push(Location {
                path: vec![SYNTAX],
                span: vec![0, 0, 0],
                leading_detached_comments: detached,
                ..Location::default()
            });
        }
        Ok(())
    }

    /// Adds a trailing comment, which only the descriptor has.
    fn remark(&mut self, path: Vec<i32>, text: &str) {
        self.locations.push(Location {
            path,
            span: vec![0, 0, 0],
            trailing_comments: Some(text.to_owned()),
            ..Location::default()
        });
    }

    fn comment_below(&mut self, path: &[i32], below: &[i32], docs: &str) {
        self.comment(&[path, below].concat(), docs);
    }

    fn comment(&mut self, path: &[i32], docs: &str) {
        if docs.is_empty() {
            return;
        }
        let comment: String = without_links(docs)
            .lines()
            .map(|line| match line {
                "" => "\n".to_owned(),
                line => format!(" {line}\n"),
            })
            .collect();
        self.locations.push(Location {
            path: path.to_vec(),
            span: vec![0, 0, 0],
            leading_comments: Some(comment),
            ..Location::default()
        });
    }
}

/// Returns the doc comment of a member, followed by the differences between versions that the member allows.
fn with_allowed(docs: &str, (entry, tag): (&TypeEntry, u32), number: i32) -> String {
    let allowed = entry.allows(tag, number, str::to_owned);
    let docs = (!docs.is_empty()).then(|| docs.to_owned());
    Vec::from_iter(docs.into_iter().chain(allowed.lines())).join("\n")
}

/// Returns the name of the file of a package. For example, `demo.v1` results in `demo/v1/demo.proto`. Each package has a single file with a
/// fixed name, because its services may share messages.
fn file_name(package: &str) -> String {
    let is_version = |part: &&str| {
        part.strip_prefix('v')
            .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    let parts: Vec<&str> = package.split('.').filter(|part| !part.is_empty()).collect();
    let name = parts.iter().rev().find(|part| !is_version(part));
    let name = name.or_else(|| parts.last()).unwrap_or(&"services");
    let folder: String = parts.iter().map(|part| format!("{part}/")).collect();
    format!("{folder}{name}.proto")
}

/// Collects the type names of all fields.
fn types_of<'a>(messages: &'a [DescriptorProto], out: &mut HashSet<&'a str>) {
    for message in messages {
        let named = message
            .field
            .iter()
            .filter_map(|field| field.type_name.as_deref());
        out.extend(named);
        types_of(&message.nested_type, out);
    }
}

/// Adds reserved numbers and names to a message.
fn reserving(message: DescriptorProto, reserved: Reserved) -> DescriptorProto {
    let ranges = reserved.numbers.iter().map(|(first, last)| {
        // The end of the range is exclusive in messages, and inclusive in enums.
        descriptor_proto::ReservedRange {
            start: Some(*first),
            end: Some(last.saturating_add(1)),
        }
    });
    DescriptorProto {
        reserved_range: ranges.collect(),
        reserved_name: reserved
            .names
            .iter()
            .map(|name| (*name).to_owned())
            .collect(),
        ..message
    }
}

/// Returns the value 0 that proto3 requires, for an enum that has none.
fn zero(of: &str, numbers: &[NumberInfo]) -> Option<EnumValueDescriptorProto> {
    if numbers.iter().any(|it| it.number == 0) {
        return None;
    }
    let mut name = String::new();
    for (before, letter) in std::iter::once('_').chain(of.chars()).zip(of.chars()) {
        if letter.is_ascii_uppercase() && before.is_ascii_lowercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    let mut word = "UNSPECIFIED".to_owned();
    while numbers.iter().any(|it| it.name.ends_with(&word)) {
        word.push_str("_ZERO");
    }
    Some(EnumValueDescriptorProto {
        name: Some(format!("{name}_{word}")),
        number: Some(0),
        options: None,
    })
}

fn empty_message(name: &str) -> DescriptorProto {
    DescriptorProto {
        name: Some(name.to_owned()),
        ..DescriptorProto::default()
    }
}

fn deprecated_field(is: bool) -> Option<FieldOptions> {
    is.then(|| FieldOptions {
        deprecated: Some(true),
        ..FieldOptions::default()
    })
}

/// Converts a name from snake case to camel case like protoc.
fn camel(name: &str, mut capital: bool) -> String {
    let mut out = String::new();
    for char in name.chars() {
        if char == '_' {
            capital = true;
        } else if capital {
            out.push(char.to_ascii_uppercase());
            capital = false;
        } else {
            out.push(char);
        }
    }
    out
}

fn place(len: usize) -> i32 {
    i32::try_from(len).unwrap_or(i32::MAX)
}

// Numbers of fields in descriptor.proto, used in the paths of the source information.
pub(super) const MESSAGE: i32 = 4;
pub(super) const ENUM: i32 = 5;
pub(super) const SERVICE: i32 = 6;
pub(super) const SYNTAX: i32 = 12;
pub(super) const METHOD: i32 = 2;
pub(super) const FIELD: i32 = 2;
pub(super) const NESTED: i32 = 3;
pub(super) const NESTED_ENUM: i32 = 4;
pub(super) const ENUM_VALUE: i32 = 2;
