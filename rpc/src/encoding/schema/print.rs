//! Formats a file descriptor as a `.proto` file.

use std::fmt::Write as _;

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto,
    field_descriptor_proto::{Label, Type},
    method_options::IdempotencyLevel,
};

use super::descriptor::{
    ENUM, ENUM_VALUE, FIELD, MESSAGE, METHOD, NESTED, NESTED_ENUM, SERVICE, SYNTAX,
};
use crate::encoding::outline::type_name;

/// Returns the text of a proto3 file from its descriptor.
#[must_use]
pub fn print(file: &FileDescriptorProto) -> String {
    let mut printer = Printer {
        file,
        out: String::new(),
        indent: 0,
    };
    printer.file();
    printer.out
}

struct Printer<'a> {
    file: &'a FileDescriptorProto,
    out: String,
    indent: usize,
}

impl Printer<'_> {
    fn file(&mut self) {
        self.line("syntax = \"proto3\";");
        if !self.file.package().is_empty() {
            self.line("");
            self.line(&format!("package {};", self.file.package()));
        }
        if !self.file.dependency.is_empty() {
            self.line("");
        }
        // Same order as in `buf format`.
        let mut imports: Vec<&String> = self.file.dependency.iter().collect();
        imports.sort_unstable();
        for import in imports {
            self.line(&format!("import \"{import}\";"));
        }
        for comment in self.detached() {
            self.line("");
            self.comment_text(&comment);
        }
        for (service, at) in self.file.service.iter().zip(0..) {
            self.line("");
            self.service(&[SERVICE, at], service);
        }
        for (message, at) in self.file.message_type.iter().zip(0..) {
            self.line("");
            self.message(&[MESSAGE, at], message);
        }
        for (described, at) in self.file.enum_type.iter().zip(0..) {
            self.line("");
            self.enumeration(&[ENUM, at], described);
        }
    }

    fn service(&mut self, path: &[i32], service: &ServiceDescriptorProto) {
        self.comment(path);
        let deprecated = service.options.as_ref().is_some_and(|it| it.deprecated());
        let empty = service.method.is_empty() && !deprecated;
        self.open(&format!("service {}", service.name()), empty);
        if deprecated {
            self.line(DEPRECATED);
        }
        if deprecated && !service.method.is_empty() {
            self.line("");
        }
        // In a service, the name of a method hides a type with this name.
        let is_method = |name: &str| service.method.iter().any(|method| method.name() == name);
        for (method, at) in service.method.iter().zip(0..) {
            self.comment(&[path, &[METHOD, at]].concat());
            let stream = |streams| if streams { "stream " } else { "" };
            let head = format!(
                "rpc {}({}{}) returns ({}{})",
                method.name(),
                stream(method.client_streaming()),
                self.type_name(method.input_type(), is_method),
                stream(method.server_streaming()),
                self.type_name(method.output_type(), is_method),
            );
            let options = method.options.as_ref();
            let deprecated = options.is_some_and(|it| it.deprecated());
            let level = options.map(|it| it.idempotency_level()).unwrap_or_default();
            let idempotent = level != IdempotencyLevel::IdempotencyUnknown;
            if !deprecated && !idempotent {
                self.line(&format!("{head};"));
                continue;
            }
            self.open(&head, false);
            if deprecated {
                self.line(DEPRECATED);
            }
            if idempotent {
                self.line(&format!(
                    "option idempotency_level = {};",
                    level.as_str_name()
                ));
            }
            self.close(false);
        }
        self.close(empty);
    }

    fn message(&mut self, path: &[i32], message: &DescriptorProto) {
        self.comment(path);
        let deprecated = message.options.as_ref().is_some_and(|it| it.deprecated());
        let reserved = reserved(
            message.reserved_range.iter().map(|range| {
                let last = range.end().saturating_sub(1);
                (range.start(), last, last == MAX_TAG)
            }),
            &message.reserved_name,
        );
        let head = usize::from(deprecated) + reserved.len() + message.field.len();
        let empty = head == 0 && message.nested_type.is_empty() && message.enum_type.is_empty();
        self.open(&format!("message {}", message.name()), empty);
        if deprecated {
            self.line(DEPRECATED);
        }
        for reserved in reserved {
            self.line(&reserved);
        }
        // Nested declarations are separated from the preceding ones by an empty line.
        let mut apart = head > 0;
        let mut oneof = None;
        for (field, at) in message.field.iter().zip(0..) {
            let within = field.oneof_index.filter(|_| !field.proto3_optional());
            if oneof != within {
                if oneof.is_some() {
                    self.close(false);
                }
                if let Some(declared) = within
                    .and_then(|index| usize::try_from(index).ok())
                    .and_then(|index| message.oneof_decl.get(index))
                {
                    self.open(&format!("oneof {}", declared.name()), false);
                }
                oneof = within;
            }
            self.comment(&[path, &[FIELD, at]].concat());
            self.field(message, field);
        }
        if oneof.is_some() {
            self.close(false);
        }
        for (nested, at) in message.nested_type.iter().zip(0..) {
            let map_entry = nested.options.as_ref().is_some_and(|it| it.map_entry());
            if !map_entry {
                self.apart(&mut apart);
                self.message(&[path, &[NESTED, at]].concat(), nested);
            }
        }
        for (nested, at) in message.enum_type.iter().zip(0..) {
            self.apart(&mut apart);
            self.enumeration(&[path, &[NESTED_ENUM, at]].concat(), nested);
        }
        self.close(empty);
    }

    fn field(&mut self, message: &DescriptorProto, field: &FieldDescriptorProto) {
        let map_entry = message.nested_type.iter().find(|nested| {
            nested.options.as_ref().is_some_and(|it| it.map_entry())
                && field
                    .type_name()
                    .ends_with(&format!(".{}.{}", message.name(), nested.name()))
        });
        let described = match map_entry.map(|entry| entry.field.as_slice()) {
            Some([key, value]) => format!(
                "map<{}, {}>",
                self.field_type(message, key),
                self.field_type(message, value)
            ),
            _ => self.field_type(message, field),
        };
        let label = if map_entry.is_some() {
            ""
        } else if field.label() == Label::Repeated {
            "repeated "
        } else if field.label() == Label::Required {
            "required "
        } else if field.proto3_optional() {
            "optional "
        } else {
            ""
        };
        let deprecated = field.options.as_ref().is_some_and(|it| it.deprecated());
        self.line(&format!(
            "{label}{described} {} = {}{};",
            field.name(),
            field.number(),
            if deprecated { DEPRECATED_FIELD } else { "" }
        ));
    }

    fn enumeration(&mut self, path: &[i32], described: &EnumDescriptorProto) {
        self.comment(path);
        self.open(&format!("enum {}", described.name()), false);
        if described.options.as_ref().is_some_and(|it| it.deprecated()) {
            self.line(DEPRECATED);
        }
        let ranges = described
            .reserved_range
            .iter()
            .map(|range| (range.start(), range.end(), range.end() == i32::MAX));
        for reserved in reserved(ranges, &described.reserved_name) {
            self.line(&reserved);
        }
        for (value, at) in described.value.iter().zip(0..) {
            self.comment(&[path, &[ENUM_VALUE, at]].concat());
            let deprecated = value.options.as_ref().is_some_and(|it| it.deprecated());
            self.line(&format!(
                "{} = {}{};",
                value.name(),
                value.number(),
                if deprecated { DEPRECATED_FIELD } else { "" }
            ));
        }
        self.close(false);
    }

    fn field_type(&self, message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
        match field.r#type() {
            Type::Group | Type::Message | Type::Enum => {
                let is_nested = |name: &str| {
                    message.nested_type.iter().any(|it| it.name() == name)
                        || message.enum_type.iter().any(|it| it.name() == name)
                };
                self.type_name(field.type_name(), is_nested)
            }
            scalar => type_name(scalar).to_owned(),
        }
    }

    /// Returns the shortest unambiguous name of a type. The package is omitted unless the name would then refer to another declaration, for
    /// which `is_hidden` returns `true`.
    fn type_name(&self, full: &str, is_hidden: impl Fn(&str) -> bool) -> String {
        let name = full.strip_prefix('.').unwrap_or(full);
        let package = self.file.package();
        let short = match name
            .strip_prefix(package)
            .and_then(|rest| rest.strip_prefix('.'))
        {
            Some(short) if !package.is_empty() => short,
            _ => name,
        };
        let first = short.split('.').next().unwrap_or(short);
        let hidden = if short.len() < name.len() {
            is_hidden(first)
        } else {
            // In a package `demo.google.v1`, the name `google` would refer to `demo.google`.
            is_hidden(first) || package.split('.').skip(1).any(|part| part == first)
        };
        if hidden || KEYWORDS.split(' ').any(|word| word == first) {
            return full.to_owned();
        }
        short.to_owned()
    }

    /// Returns the comments that do not belong to a declaration.
    fn detached(&self) -> Vec<String> {
        self.locations(&[SYNTAX])
            .flat_map(|location| location.leading_detached_comments.iter().cloned())
            .collect()
    }

    fn comment(&mut self, path: &[i32]) {
        let comment = self
            .locations(path)
            .find_map(|location| location.leading_comments.clone());
        if let Some(comment) = comment {
            self.comment_text(&comment);
        }
    }

    fn comment_text(&mut self, comment: &str) {
        for line in comment.lines() {
            // protoc rejects control characters, even in comments.
            let line = line.replace(|c: char| c.is_control() && c != '\t', " ");
            self.line(format!("//{line}").trim_end());
        }
    }

    fn locations(
        &self,
        path: &[i32],
    ) -> impl Iterator<Item = &prost_types::source_code_info::Location> {
        self.file
            .source_code_info
            .iter()
            .flat_map(|info| &info.location)
            .filter(move |location| location.path == path)
    }

    /// Writes an empty line, unless this is the first declaration.
    fn apart(&mut self, apart: &mut bool) {
        if *apart {
            self.line("");
        }
        *apart = true;
    }

    fn open(&mut self, head: &str, empty: bool) {
        if empty {
            self.line(&format!("{head} {{}}"));
        } else {
            self.line(&format!("{head} {{"));
            self.indent += 1;
        }
    }

    fn close(&mut self, empty: bool) {
        if !empty {
            self.indent -= 1;
            self.line("}");
        }
    }

    fn line(&mut self, line: &str) {
        let indent = if line.is_empty() { 0 } else { self.indent * 2 };
        // Writing to a string cannot fail.
        let _ = writeln!(self.out, "{:indent$}{line}", "");
    }
}

/// Formats reserved numbers and names. A range that ends with the largest possible number is written as `max`.
fn reserved(numbers: impl Iterator<Item = (i32, i32, bool)>, names: &[String]) -> Vec<String> {
    let numbers: Vec<_> = numbers
        .map(|(first, last, is_max)| match last {
            _ if is_max => format!("{first} to max"),
            last if last == first => first.to_string(),
            last => format!("{first} to {last}"),
        })
        .collect();
    let names: Vec<_> = names.iter().map(|name| format!("\"{name}\"")).collect();
    [numbers, names]
        .into_iter()
        .filter(|list| !list.is_empty())
        .map(|list| format!("reserved {};", list.join(", ")))
        .collect()
}

/// Words that protoc does not read as the name of a message, where a field or an argument begins.
const KEYWORDS: &str = "bool bytes double enum extend extensions fixed32 fixed64 float group int32 int64 map message oneof option optional \
    repeated required reserved sfixed32 sfixed64 sint32 sint64 stream string uint32 uint64";

const DEPRECATED: &str = "option deprecated = true;";
const DEPRECATED_FIELD: &str = " [deprecated = true]";

/// Largest number of a field.
const MAX_TAG: i32 = (1 << 29) - 1;
