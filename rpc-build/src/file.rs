//! [`SchemaFile`]: a file descriptor together with its encoding.

use std::collections::{HashMap, HashSet};

use prost::{
    DecodeError, Message as _,
    encoding::{self, DecodeContext, WireType},
};
use prost_build::Module;
use prost_types::FileDescriptorProto;

use crate::{error::Error, text};

/// A file of a schema. Only the encoding has its custom options and its edition, because the types
/// of prost drop unknown fields.
#[derive(Clone, Debug)]
pub struct SchemaFile {
    pub(crate) proto: FileDescriptorProto,
    pub(crate) encoded: Vec<u8>,
    pub(crate) recent: RecentFields,
}

impl SchemaFile {
    /// Decodes the files of a descriptor set.
    ///
    /// # Errors
    /// Fails if the set is malformed.
    pub fn decode_set(set: &[u8]) -> Result<Vec<Self>, Error> {
        let files = Set::decode(set)?.files;
        files.iter().map(|it| Self::decode(it)).collect()
    }

    /// Returns the part of the descriptor that prost knows.
    pub const fn proto(&self) -> &FileDescriptorProto {
        &self.proto
    }

    /// Returns the complete `FileDescriptorProto`.
    pub fn into_encoded(self) -> Vec<u8> {
        self.encoded
    }

    /// Changes the name of the file and the names of its imports.
    ///
    /// # Errors
    /// Fails if the descriptor is malformed.
    pub fn rename(&self, mut change: impl FnMut(&mut String)) -> Result<Self, Error> {
        Self::decode(&edit_texts(&self.encoded, NAMES, &mut change)?)
    }

    /// Returns the names of the imports, including those of `import option`.
    pub fn imports(&self) -> impl DoubleEndedIterator<Item = &String> {
        self.proto
            .dependency
            .iter()
            .chain(&self.recent.option_dependency)
    }

    /// Decodes a `FileDescriptorProto`.
    ///
    /// # Errors
    /// Fails if the descriptor is malformed.
    pub fn decode(encoded: &[u8]) -> Result<Self, Error> {
        // protoc copies comments in any encoding, and prost accepts only UTF-8.
        let encoded = edit_texts(encoded, COMMENTS, &mut |_| {})?;
        Ok(Self {
            proto: FileDescriptorProto::decode(&*encoded)?,
            recent: RecentFields::decode(&*encoded)?,
            encoded,
        })
    }

    pub(crate) fn name(&self) -> &str {
        self.proto.name()
    }

    pub(crate) fn module(&self) -> Module {
        Module::from_protobuf_package_name(self.proto.package())
    }

    pub(crate) fn has_edition(&self) -> bool {
        self.proto.syntax() == "editions"
    }
}

/// Fields of `FileDescriptorProto` that prost lacks.
#[derive(Clone, prost::Message)]
pub(crate) struct RecentFields {
    #[prost(int32, tag = "14")]
    pub(crate) edition: i32,
    #[prost(string, repeated, tag = "15")]
    option_dependency: Vec<String>,
}

/// Encodes a descriptor set.
pub(crate) fn encode_set(files: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let files = files.collect();
    Set { files }.encode_to_vec()
}

/// Returns the selected files with their imports. Each file comes after its imports.
pub(crate) fn with_imports(
    schema: &[SchemaFile],
    select: impl Fn(&SchemaFile) -> bool,
) -> Vec<&SchemaFile> {
    let by_name: HashMap<_, _> = schema.iter().map(|it| (it.name(), it)).collect();
    let selected = schema.iter().rev().filter(|it| select(it));
    let mut open: Vec<_> = selected.map(|it| (it, false)).collect();
    let (mut seen, mut ordered) = (HashSet::new(), Vec::new());
    while let Some((file, has_imports)) = open.pop() {
        if has_imports {
            ordered.push(file);
        } else if seen.insert(file.name()) {
            open.push((file, true));
            let imports = file.imports().rev();
            open.extend(imports.filter_map(|it| Some((*by_name.get(&**it)?, false))));
        }
    }
    ordered
}

#[derive(prost::Message)]
struct Set {
    #[prost(bytes = "vec", repeated, tag = "1")]
    files: Vec<Vec<u8>>,
}

/// Changes the strings at `path`, which has the tags for each depth, and converts them to UTF-8.
/// Copies all other fields.
fn edit_texts(
    mut rest: &[u8],
    path: &[&[u32]],
    change: &mut dyn FnMut(&mut String),
) -> Result<Vec<u8>, DecodeError> {
    let [tags, deeper @ ..] = path else {
        let mut text = text::utf8_or_latin1(rest);
        change(&mut text);
        return Ok(text.into());
    };
    let mut edited = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let start = rest;
        let (tag, wire_type) = encoding::decode_key(&mut rest)?;
        if wire_type == WireType::LengthDelimited && tags.contains(&tag) {
            let mut value = Vec::new();
            encoding::bytes::merge(wire_type, &mut value, &mut rest, DecodeContext::default())?;
            encoding::bytes::encode(tag, &edit_texts(&value, deeper, change)?, &mut edited);
        } else {
            encoding::skip_field(wire_type, tag, &mut rest, DecodeContext::default())?;
            edited.extend(&start[..start.len() - rest.len()]);
        }
    }
    Ok(edited)
}

/// Path of `name`, `dependency` and `option_dependency`.
const NAMES: &[&[u32]] = &[&[1, 3, 15]];

/// Path of the three kinds of comments in `source_code_info.location`.
const COMMENTS: &[&[u32]] = &[&[9], &[1], &[3, 4, 6]];
