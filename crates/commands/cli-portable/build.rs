//! Passes the optimization level to `version.rs`. Cargo gives it only to build scripts.

fn main() {
    let level = std::env::var("OPT_LEVEL").expect("cargo sets this variable");
    println!("cargo::rustc-env=CONCLAVE_OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}
