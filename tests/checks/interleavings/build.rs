//! Copies the checked sources without their tests and without the comment at their top, which
//! `include!` does not accept. The lines keep their numbers.

use std::{env, error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    for source in [
        "rpc/src/call/state/reroute.rs",
        "rpc/src/transport/link/client/reserve.rs",
        "rpc/src/transport/link/lane/outbox.rs",
        "rpc/src/transport/link/lane/shared_pump.rs",
        "rpc/src/platform/text/log_limiter.rs",
        "rpc/src/server/admission/call_limiter.rs",
        "rpc/src/server/runners.rs",
        "rpc/src/transport/grpc/server/unsent.rs",
        "services/src/auth/changes.rs",
    ] {
        let source = Path::new("../../..").join(source);
        println!("cargo::rerun-if-changed={}", source.display());
        let text = fs::read_to_string(&source)?;
        let code = text.split("\n#[cfg(test)]\nmod ").next().unwrap_or(&text);
        let name = source.file_name().ok_or("a source has no name")?;
        let copy = Path::new(&env::var("OUT_DIR")?).join(name);
        fs::write(copy, code.replace("//!", "//"))?;
    }
    Ok(())
}
