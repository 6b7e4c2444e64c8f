//! Helpers for the files of stopped nodes: copying data directories and editing configurations.

use crate::TestCluster;
use std::{fs, path::Path};
use toml::Table;

/// Copies a directory recursively.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory to copy") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a copy");
        }
    }
}

/// Edits the configuration file of a stopped node.
pub fn configure(cluster: &TestCluster, node: usize, change: impl FnOnce(&mut Table)) {
    let path = &cluster.node(node).config;
    let mut config: Table = fs::read_to_string(path)
        .expect("a configuration")
        .parse()
        .expect("TOML");
    change(&mut config);
    fs::write(path, config.to_string()).expect("a configuration");
}

/// Returns a section of a configuration, creating it if necessary.
pub fn section<'a>(config: &'a mut Table, name: &str) -> &'a mut Table {
    let section = config.entry(name).or_insert_with(|| Table::new().into());
    section.as_table_mut().expect("a section")
}
