//! Reads the body of a call in the encoding that the library selects, and in `deflate`.

#![no_main]

use blixard_rpc::{call::Encoding, internal::encoded_limit_bytes, transport::grpc::replay};
use bytes::Bytes;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    blixard_fuzz::grpc::messages(data);
    deflate(data);
});

/// The first byte is the size of the chunks, on which the result may not depend.
fn deflate(data: &[u8]) {
    let [cut, _, body @ ..] = data else { return };
    let [whole, split] = [usize::MAX, usize::from(*cut) + 1].map(|chunk_bytes| {
        let chunks = Vec::from_iter(body.chunks(chunk_bytes).map(Bytes::copy_from_slice));
        let (read, end) = replay::requests(chunks, Some(Encoding::Deflate), MAX_BYTES, false);
        assert!(
            read.iter()
                .all(|it| it.len() <= encoded_limit_bytes(MAX_BYTES))
        );
        (read, end.map_err(|status| status.code()))
    });
    assert_eq!(whole, split);
}

/// Maximum size of a message.
const MAX_BYTES: usize = 4096;
