//! The embedded descriptors of protobuf's well-known types are those that protox compiles.

use std::{env, fs};

#[test]
fn the_embedded_descriptors_are_those_of_protox() {
    let names = "duration timestamp empty any field_mask wrappers struct".split(' ');
    let mut compiler = protox::Compiler::new([""; 0]).unwrap();
    compiler
        .open_files(names.map(|name| format!("google/protobuf/{name}.proto")))
        .unwrap();
    let compiled = compiler.encode_file_descriptor_set();
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../rpc/src/encoding/schema/wellknown.bin"
    );
    if env::var_os("UPDATE_PROTO").is_some() {
        fs::write(path, &compiled).unwrap();
    }
    assert!(
        fs::read(path).unwrap() == compiled,
        "run this test with UPDATE_PROTO=1"
    );
}
