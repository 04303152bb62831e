//! Generates stock tonic code from the checked-in `.proto` files. Tests compare these files with the traits that print
//! them. Protoc is not needed.

fn main() {
    let folders = ["grpc/interop", "calls/message", "../services/proto"];
    for folder in folders {
        println!("cargo:rerun-if-changed={folder}");
    }
    let files = [
        "depot.proto",
        "library.proto",
        "kitchen.proto",
        "grpc/health/v1/health.proto",
    ];
    let descriptors = protox::compile(files, folders).expect("the .proto files are valid");
    tonic_prost_build::configure()
        // These are the default types, except for the number: prost writes `u64`, which tonic would take for a type of
        // this module.
        .compile_well_known_types(true)
        .extern_path(".google.protobuf", "::prost_types")
        .extern_path(".google.protobuf.Empty", "()")
        .extern_path(".google.protobuf.StringValue", "::prost::alloc::string::String")
        .extern_path(".google.protobuf.UInt64Value", "::core::primitive::u64")
        .compile_fds(descriptors)
        .expect("tonic's code is written");
}
