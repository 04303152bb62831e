//! Generates tonic's code for the service of the benchmark. No `protoc` is required.

fn main() {
    println!("cargo:rerun-if-changed=bench.proto");
    let descriptors = protox::compile(["bench.proto"], ["."]).expect("the .proto file is right");
    // irpc and tarpc send the same types.
    let serde = "#[derive(serde::Deserialize, serde::Serialize)]";
    tonic_prost_build::configure()
        .message_attribute(".bench.v1", serde)
        .bytes(".bench.v1")
        .compile_fds(descriptors)
        .expect("tonic's code can be written");
}
