//! [`Schema`]: files that are valid together.

use prost_build::Module;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use protox::prost_reflect::DescriptorPool;

use crate::{
    editions,
    error::Error,
    file::{SchemaFile, encode_set, with_imports},
    linkable,
};

pub(crate) struct Schema {
    /// The files as reflection serves them, in the order of the pool.
    pub(crate) files: Vec<SchemaFile>,
    /// The linked declarations with their options. Files with an edition appear as proto2.
    pub(crate) pool: DescriptorPool,
}

impl Schema {
    pub(crate) fn link(mut files: Vec<SchemaFile>) -> Result<Self, Error> {
        files.iter().try_for_each(|it| check(&it.proto))?;
        let mut rewritten = Vec::from_iter(files.iter().map(|it| it.proto.clone()));
        linkable::rewrite(&mut rewritten, false);
        let mut encoded = Vec::new();
        for (file, proto) in files.iter().zip(&rewritten) {
            encoded.push(if file.proto == *proto {
                editions::for_pool(file)?
            } else {
                editions::for_pool(&SchemaFile::decode(&linkable::transfer(
                    proto,
                    &file.encoded,
                )?)?)?
            });
        }
        let pool = DescriptorPool::decode(&*encode_set(encoded.into_iter()))
            .map_err(|error| Error(format!("the schema is invalid: {error}")))?;
        // The pool completes the names of types, which some servers leave relative.
        for ((file, proto), linked) in files.iter_mut().zip(&rewritten).zip(pool.files()) {
            if !file.has_edition() && proto != linked.file_descriptor_proto() {
                let mut encoded = linked.encode_to_vec();
                if file.proto != *proto {
                    encoded = linkable::transfer(&file.proto, &encoded)?;
                }
                *file = SchemaFile::decode(&encoded)?;
            }
        }
        Ok(Self { files, pool })
    }

    /// Encodes the files of a package with their imports.
    pub(crate) fn descriptors(&self, package: &Module) -> Vec<u8> {
        let files = with_imports(&self.files, |it| it.module() == *package);
        encode_set(files.iter().map(|it| it.encoded.clone()))
    }
}

/// Checks the texts that become code. A server's reflection can send any text as a name.
fn check(file: &FileDescriptorProto) -> Result<(), Error> {
    let invalid = |why: String| Err(Error(format!("{:?}: {why}", file.name())));
    let mut names: Vec<&str> = file.package().split_terminator('.').collect();
    for service in &file.service {
        names.push(service.name());
        names.extend(service.method.iter().map(|it| it.name()));
    }
    type_names(&file.message_type, &file.enum_type, &mut names);
    let is_name = |name: &str| {
        name.starts_with(|it: char| !it.is_ascii_digit())
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    let wrong = names.into_iter().find(|it| !is_name(it));
    wrong.map_or(Ok(()), |name| {
        invalid(format!("{name:?} is not a name in protobuf"))
    })
}

fn type_names<'a>(
    messages: &'a [DescriptorProto],
    enums: &'a [EnumDescriptorProto],
    names: &mut Vec<&'a str>,
) {
    for declared in enums {
        names.push(declared.name());
        names.extend(declared.value.iter().map(|it| it.name()));
    }
    for message in messages {
        names.push(message.name());
        names.extend(message.field.iter().map(|it| it.name()));
        names.extend(message.oneof_decl.iter().map(|it| it.name()));
        type_names(&message.nested_type, &message.enum_type, names);
    }
}
