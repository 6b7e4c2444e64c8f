//! Builds the `LD_PRELOAD` libraries in `tests/preload`.

use std::path::PathBuf;

/// Compiles a library in `tests/preload` and returns its path.
pub fn compile_preload_library(name: &str) -> PathBuf {
    let source = crate::repository().join(format!("tests/preload/{name}.c"));
    conclave_fault_layer::compile(&source, &crate::build_cache())
}
