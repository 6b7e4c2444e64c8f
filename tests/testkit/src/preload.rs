//! Libraries of `tests/preload`, to be preloaded into a node by `LD_PRELOAD`.

use std::path::PathBuf;

/// Compiles a library of `tests/preload`.
pub fn preloadable(name: &str) -> PathBuf {
    let source = crate::repository().join(format!("tests/preload/{name}.c"));
    conclave_fault_layer::compile(&source, &crate::build_cache())
}
