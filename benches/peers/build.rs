//! Generates tonic's code for the services of the benchmark. No `protoc` is required.

fn main() {
    println!("cargo:rerun-if-changed=bench.proto");
    println!("cargo:rerun-if-changed=width.proto");
    let descriptors =
        protox::compile(["bench.proto", "width.proto"], ["."]).expect("the .proto files are right");
    // irpc and tarpc send the same types.
    let serde = "#[derive(serde::Deserialize, serde::Serialize)]";
    tonic_prost_build::configure()
        .type_attribute(".", serde)
        .bytes(".")
        .compile_fds(descriptors)
        .expect("tonic's code can be written");
}
