//! Generates the error codes and config tables from `defs/`.

use std::path::Path;

/// Cargo runs a build script in the crate's directory, so the path of `defs` is relative to that.
fn main() {
    let defs = Path::new("../../../defs");
    codegen::output::write("configs.rs", codegen::configs::generate(&defs.join("configs")));
    codegen::output::write("error_codes.rs", codegen::errors::generate(&defs.join("errors.def")));
}
