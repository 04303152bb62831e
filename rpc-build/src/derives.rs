//! Keeps prost from walking the whole tree below each message.
//!
//! prost derives `Copy` and `Eq` if all nested messages allow it, and remembers no answer. Its time therefore doubles with each level of
//! messages that share a type, and its stack grows with each level. It looks messages up by name, and the last declaration of a name
//! counts. This module computes each answer once, and declares the message again with scalars that give the same answer. The code
//! of these summaries is discarded.

use std::collections::HashMap;

use prost_build::{Config, Module};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

/// Returns the module of the summaries. No package has its name.
pub(crate) fn discarded() -> Module {
    Module::from_parts(["-"])
}

/// Returns the requests for prost that must follow `requests`.
pub(crate) fn summaries(
    requests: &[(Module, FileDescriptorProto)],
    prost: &mut Config,
) -> Vec<(Module, FileDescriptorProto)> {
    let mut messages = Vec::new();
    for (_, file) in requests {
        let scope = file.package.as_ref().map(|it| format!(".{it}"));
        collect(
            &scope.unwrap_or_default(),
            &file.message_type,
            &mut messages,
        );
    }
    let mut parents = HashMap::<_, Vec<_>>::new();
    for (at, message) in messages.iter().enumerate() {
        for field in nested(message.proto) {
            parents.entry(field.type_name()).or_default().push(at);
        }
    }
    let mut ready = Vec::from_iter((0..messages.len()).filter(|at| messages[*at].undecided == 0));
    while let Some(at) = ready.pop() {
        let message = &mut messages[at];
        message.is_copy = message.is_copy && !message.has_box(prost);
        let (is_copy, is_eq) = (message.is_copy, message.is_eq);
        for at in parents.remove(&*message.full_name).unwrap_or_default() {
            let parent = &mut messages[at];
            parent.is_copy &= is_copy;
            parent.is_eq &= is_eq;
            parent.undecided -= 1;
            if parent.undecided == 0 {
                ready.push(at);
            }
        }
    }
    messages.retain(|it| nested(it.proto).next().is_some());
    messages.iter().map(Message::summary).collect()
}

struct Message<'a> {
    /// Begins with a dot.
    full_name: String,
    proto: &'a DescriptorProto,
    /// Number of fields whose message has no answer yet. It stays above zero if the message contains a recursive message.
    undecided: usize,
    is_copy: bool,
    is_eq: bool,
}

impl Message<'_> {
    fn summary(&self) -> (Module, FileDescriptorProto) {
        let obstacles = [(self.is_copy, Type::String), (self.is_eq, Type::Float)].into_iter();
        let obstacles = obstacles.filter(|(is_derived, _)| !is_derived || self.undecided > 0);
        self.with_fields(obstacles.map(|(_, kind)| (kind.as_str_name(), kind)))
    }

    /// Returns whether the settings box a nested message. `Config` has no getters, but it also boxes a scalar of the same name.
    fn has_box(&self, prost: &mut Config) -> bool {
        if nested(self.proto).next().is_none() {
            return false;
        }
        let probe = self.with_fields(nested(self.proto).map(|it| (it.name(), Type::Bool)));
        // Invalid settings fail again when the real code is generated.
        let modules = prost.generate(vec![probe]).unwrap_or_default();
        modules.values().any(|code| code.contains("::Box<"))
    }

    /// Returns a request that declares this message with other fields.
    fn with_fields<'a>(
        &self,
        fields: impl Iterator<Item = (&'a str, Type)>,
    ) -> (Module, FileDescriptorProto) {
        let fields = fields.map(|(name, kind)| FieldDescriptorProto {
            name: Some(name.to_owned()),
            r#type: Some(kind.into()),
            ..Default::default()
        });
        let file = FileDescriptorProto {
            name: Some(String::new()),
            package: self.full_name[1..]
                .rsplit_once('.')
                .map(|(scope, _)| scope.to_owned()),
            message_type: vec![DescriptorProto {
                name: self.proto.name.clone(),
                field: fields.collect(),
                ..Default::default()
            }],
            syntax: Some("proto3".to_owned()),
            ..Default::default()
        };
        (discarded(), file)
    }
}

/// Lists messages with the traits that their own fields allow, by the rules of prost.
fn collect<'a>(scope: &str, protos: &'a [DescriptorProto], all: &mut Vec<Message<'a>>) {
    for proto in protos {
        let full_name = format!("{scope}.{}", proto.name());
        collect(&full_name, &proto.nested_type, all);
        let fields = || proto.field.iter().map(|it| (it.label(), it.r#type()));
        all.push(Message {
            full_name,
            proto,
            undecided: nested(proto).count(),
            is_copy: !fields().any(|it| {
                matches!(
                    it,
                    (Label::Repeated, _) | (_, Type::String | Type::Bytes | Type::Group)
                )
            }),
            is_eq: !fields().any(|it| {
                matches!(
                    it,
                    (Label::Repeated, Type::Message)
                        | (_, Type::Float | Type::Double | Type::Group)
                )
            }),
        });
    }
}

/// Returns the fields that contain one message.
fn nested(message: &DescriptorProto) -> impl Iterator<Item = &FieldDescriptorProto> {
    message
        .field
        .iter()
        .filter(|it| it.r#type() == Type::Message && it.label() != Label::Repeated)
}
