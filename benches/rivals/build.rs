//! Generates the code for bench.proto with prost and with the generator of ntex-grpc.

use std::{env, error::Error, fs, path::PathBuf, process::Command};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    println!("cargo:rerun-if-changed={NTEX_CODEGEN}");
    prost_build::compile_protos(&[PROTO], &[INCLUDE])?;

    let out = PathBuf::from(env::var("OUT_DIR")?);
    let status = Command::new(NTEX_CODEGEN)
        .args([PROTO, "bench_v1.rs", "--include-dir", INCLUDE, "--out-dir"])
        .arg(&out)
        // Otherwise an absent `origin` returns as an empty message.
        .arg("--optional-messages")
        .status()
        .map_err(|error| format!("cannot start {NTEX_CODEGEN}: {error}; run ./build first"))?;
    if !status.success() {
        return Err(format!("{NTEX_CODEGEN} failed: {status}").into());
    }
    // The generated file has inner attributes, which `include!` accepts only inside a module.
    let code = fs::read_to_string(out.join("bench_v1.rs"))?;
    fs::write(
        out.join("ntex_module.rs"),
        format!("mod proto {{\n{code}\n}}"),
    )?;
    Ok(())
}

const PROTO: &str = "../peers/bench.proto";
const INCLUDE: &str = "../peers";
/// The generator has no library, so the script `build` installs its program here.
const NTEX_CODEGEN: &str = "../../target/rivals/codegen/bin/ntex-grpc";
