//! Compiles C sources into shared libraries that tests inject with `LD_PRELOAD`. This crate's build script
//! uses this file too.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Compiles one C file to `NAME.so` in `folder`, and returns its path.
///
/// # Panics
/// Panics if there is no C compiler or compilation fails.
pub fn compile(source: &Path, folder: &Path) -> PathBuf {
    let name = source.file_stem().expect("a source has a name").to_string_lossy();
    let library = folder.join(format!("{name}.so"));
    let temporary_path = folder.join(format!("{name}.so.{}", std::process::id()));
    let compiled = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&*temporary_path, source])
        .status()
        .expect("cc is installed, because RocksDB needs it too");
    assert!(compiled.success(), "{} does not compile", source.display());
    // Rename atomically, because other processes may be compiling the same library.
    fs::rename(&temporary_path, &library).expect("the library is renamed into place");
    library
}
