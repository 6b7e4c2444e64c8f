//! Compiles `faults.c` into the library that is preloaded into nodes.

use std::{env, path::Path};

#[path = "src/compile.rs"]
#[expect(unreachable_pub, reason = "another crate exports this file")]
mod compile;

fn main() {
    println!("cargo::rerun-if-changed=faults.c");
    println!("cargo::rerun-if-changed=src/compile.rs");
    let folder = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    compile::compile(Path::new("faults.c"), Path::new(&folder));
}
