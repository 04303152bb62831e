//! [`EncodedFiles`]: a descriptor set whose files stay encoded.

use std::collections::HashMap;

use bytes::Bytes;
use prost::Message as _;
use prost_types::FileDescriptorProto;

/// A `FileDescriptorSet` whose files stay encoded. The types of prost lose the custom options of a
/// file, and the edition and features that determine how its messages are encoded.
#[doc(hidden)]
#[derive(Clone, prost::Message)]
pub struct EncodedFiles {
    /// Encoded `FileDescriptorProto` messages.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub files: Vec<Bytes>,
}

/// The files of descriptor sets, by name. Different sets may use the same name.
#[derive(Debug)]
pub(crate) struct Originals(HashMap<String, Vec<Bytes>>);

impl Originals {
    pub(crate) fn new(sets: impl IntoIterator<Item = &'static [u8]>) -> Self {
        let sets = sets.into_iter().map(Bytes::from_static);
        let mut files = HashMap::<_, Vec<_>>::new();
        for file in sets.flat_map(EncodedFiles::decode).flat_map(|it| it.files) {
            let name = Names::decode(&*file).unwrap_or_default().name;
            files.entry(name).or_default().push(file);
        }
        Self(files)
    }

    /// Encodes a file. A file from one of the sets keeps its bytes.
    pub(crate) fn encode(&self, file: &FileDescriptorProto) -> Bytes {
        let mut candidates = self.0.get(file.name()).into_iter().flatten();
        candidates
            .find(|original| FileDescriptorProto::decode(&original[..]).is_ok_and(|it| it == *file))
            .map_or_else(|| file.encode_to_vec().into(), Bytes::clone)
    }

    /// Returns the files of the sets that a file names with `import option`.
    pub(crate) fn option_imports(&self, name: &str) -> Vec<String> {
        let file = self.0.get(name).and_then(|it| it.first());
        let names = file.and_then(|it| Names::decode(&it[..]).ok());
        let mut imports = names.unwrap_or_default().option_dependency;
        imports.retain(|it| self.0.contains_key(it));
        imports
    }
}

/// A part of `FileDescriptorProto`.
#[derive(prost::Message)]
struct Names {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "15")]
    option_dependency: Vec<String>,
}
