//! Tests that keep the manual true: the generated reference pages are current, and the console examples work.

mod examples;
mod reference;

use conclave_testkit::repository;
use std::{
    fs,
    path::{Path, PathBuf},
};

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

/// All files below a directory of the repository whose names end with `suffix`, sorted by path.
fn files_below(directory: &str, suffix: &str) -> Vec<PathBuf> {
    let (mut pending, mut files) = (vec![repository().join(directory)], Vec::new());
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).expect("a directory of the repository") {
            let path = entry.expect("a directory entry").path();
            if path.is_dir() {
                pending.push(path);
            } else if path.to_string_lossy().ends_with(suffix) {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}
