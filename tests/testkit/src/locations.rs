//! The locations of the binary under test and of the repository. Both are found at run time, so that the
//! tests need no rebuild when the binary changes.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

/// The `conclave` binary under test: the one that `CONCLAVE_TESTED_PROGRAM` names, or the one that Cargo built with the
/// same profile as the test program.
pub static BINARY: LazyLock<&str> = LazyLock::new(|| {
    let program = env::var_os("CONCLAVE_TESTED_PROGRAM").map_or_else(
        || profile_directory().join("conclave"),
        |named| repository().join(named),
    );
    assert!(
        program.is_file(),
        "{} does not exist. Run the tests with `make test`, which builds it, or set CONCLAVE_TESTED_PROGRAM to the path \
         of a conclave binary",
        program.display()
    );
    program.to_str().expect("a path in UTF-8").to_owned().leak()
});

/// The root of the repository.
pub fn repository() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        // The variable is read at run time first: a program that was compiled in another clone may run in this one.
        let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
        let root = Path::new(&package)
            .ancestors()
            .find(|directory| directory.join("Cargo.lock").is_file());
        root.expect("the package is in the workspace").to_owned()
    });
    &ROOT
}

/// A directory for what tests build and keep between runs: `tmp` in Cargo's target directory.
pub fn build_cache() -> PathBuf {
    let cache = profile_directory().with_file_name("tmp");
    fs::create_dir_all(&cache).expect("the target directory is writable");
    cache
}

/// `target/debug` for the test program `target/debug/deps/NAME`.
fn profile_directory() -> PathBuf {
    let program = env::current_exe().expect("the path of the test program");
    let directory = program.ancestors().nth(2);
    directory
        .expect("the test program is in Cargo's target directory")
        .to_owned()
}
