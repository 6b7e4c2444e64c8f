//! Links `src/allocator_options.c` into the binary.

use std::env;

const SOURCE: &str = "src/allocator_options.c";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    let headers =
        env::var_os("DEP_MIMALLOC_INCLUDE_DIR").expect("libmimalloc-sys exports the path of its headers");
    // Passed as an object file: the linker would leave it out of an archive, because nothing refers to it.
    for object in cc::Build::new()
        .include(headers)
        .file(SOURCE)
        .compile_intermediates()
    {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}
