//! A chat page that calls its server over iroh: `cargo run --example browser`.
//!
//! The code is in the folder `browser`, because the page is compiled to WebAssembly.

use std::{
    env,
    error::Error,
    process::{Command, ExitCode},
};

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let status = Command::new("bash")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/browser/run"))
        .args(env::args_os().skip(1))
        .status()
        .map_err(|error| format!("bash cannot be started: {error}"))?;
    Ok(ExitCode::from(u8::from(!status.success())))
}
