//! Generates stock tonic code from the checked-in `.proto` files. Tests compare these files with the traits that print
//! them. Protoc is not needed.

use std::path::Path;

use blixard_rpc_build::{
    Builder,
    prost_build::{Service, ServiceGenerator},
};

fn main() {
    let folders = ["transport/grpc/interop", "message", "../../services/proto"];
    let files = [
        "depot.proto",
        "library.proto",
        "kitchen.proto",
        "grpc/health/v1/health.proto",
    ];
    let descriptors = protox::compile(files, folders).expect("the .proto files are valid");
    // The folders also contain tests, whose edits must not run this script.
    for file in &descriptors.file {
        let paths = folders.map(|folder| Path::new(folder).join(file.name()));
        if let Some(path) = paths.iter().find(|it| it.exists()) {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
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
    let out = std::env::var("OUT_DIR").expect("cargo sets the folder");
    Builder::new()
        .default_bodies(true)
        .beside(Box::new(OnlyShop(
            tonic_prost_build::configure().service_generator(),
        )))
        .out_dir(out + "/imported")
        .compile(
            ["shop/v1/shop.proto", "bare.proto"],
            ["transport/grpc/imported/proto"],
        )
        .expect("the traits are written");
}

/// The code of tonic does not compile for the names in the other packages.
struct OnlyShop(Box<dyn ServiceGenerator>);

impl ServiceGenerator for OnlyShop {
    fn generate(&mut self, service: Service, out: &mut String) {
        if service.package == "shop.v1" {
            self.0.generate(service, out);
        }
    }

    fn finalize(&mut self, out: &mut String) {
        self.0.finalize(out);
    }
}
