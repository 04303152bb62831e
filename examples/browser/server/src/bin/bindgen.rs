//! Writes the JavaScript for a module, like `wasm-bindgen --target web`.
//!
//! As a member of this workspace, the program always has the same version of wasm-bindgen as the module.

use std::{env, error::Error};

fn main() -> Result<(), Box<dyn Error>> {
    let [_, module, folder] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: bindgen MODULE FOLDER".into());
    };
    wasm_bindgen_cli_support::Bindgen::new()
        .input_path(module)
        .web(true)?
        .omit_default_module_path(false)
        .remove_name_section(true)
        .generate(folder)?;
    Ok(())
}
