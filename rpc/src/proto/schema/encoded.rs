//! [`EncodedFiles`]: a descriptor set whose files stay encoded.

use bytes::Bytes;
use prost::Message as _;
use prost_types::FileDescriptorProto;

/// A `FileDescriptorSet` whose files stay encoded. The types of prost lose the edition and the
/// features of a file, which determine how its messages are encoded.
#[doc(hidden)]
#[derive(Clone, prost::Message)]
pub struct EncodedFiles {
    /// Encoded `FileDescriptorProto` messages.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub files: Vec<Bytes>,
}

/// Encodes a file. A file with an edition keeps the bytes that it has in one of `sets`.
pub(crate) fn encode_file(
    file: &FileDescriptorProto,
    sets: impl Iterator<Item = &'static [u8]>,
) -> Bytes {
    sets.filter(|_| file.syntax() == "editions")
        .flat_map(|set| EncodedFiles::decode(set).unwrap_or_default().files)
        .find(|original| FileDescriptorProto::decode(&**original).is_ok_and(|it| it == *file))
        .unwrap_or_else(|| file.encode_to_vec().into())
}
