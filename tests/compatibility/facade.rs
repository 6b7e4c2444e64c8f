//! The `conclave` library never gains a path: its facade lists exactly the released ones, each by name.

use std::collections::BTreeSet;

const LIBRARY: &str = include_str!("../../src/lib.rs");
const FACADE: &str = include_str!("../../src/facade.rs");
const RELEASED: &str = include_str!("released/conclave.rs");

/// A glob or a re-exported module fails this test too, because the released names below it are then missing.
#[test]
fn the_facade_lists_exactly_the_released_paths() {
    let (listed, released) = (listed_paths(FACADE), released_paths());
    let added: Vec<_> = listed.difference(&released).collect();
    assert!(added.is_empty(), "these paths were not released: {added:?}");
    let missing: Vec<_> = released.difference(&listed).collect();
    assert!(missing.is_empty(), "list these paths by name: {missing:?}");
}

#[test]
fn the_library_exports_nothing_beside_the_facade() {
    let exports: Vec<_> = LIBRARY.lines().filter(|line| line.starts_with("pub ")).collect();
    let released = [
        "pub mod node;",
        "pub use conclave_client as client;",
        "pub use facade::*;",
    ];
    assert_eq!(exports, released);
}

#[test]
fn every_form_of_export_is_listed() {
    let source = "//! pub use a::Comment;
        pub mod outer {
            pub use a::{B, c::D as E,};
            pub mod inner { pub use a::*; }
            pub use a::module;
        }";
    let paths = ["outer::B", "outer::E", "outer::inner::*", "outer::module"];
    assert_eq!(listed_paths(source), paths.map(str::to_owned).into());
}

/// The released paths of the facade's items, without `conclave::`.
fn released_paths() -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for list in RELEASED.split("reexports! { conclave::").skip(1) {
        let (module, names) = list.split_once(":\n").expect("a module");
        let names = names.lines().map_while(|line| line.trim().split_once(" = "));
        paths.extend(names.map(|(name, _)| format!("{module}::{name}")));
    }
    paths.retain(|path| !path.starts_with("client::") && !path.starts_with("node::"));
    paths
}

/// The paths that a file of `pub mod` blocks and `pub use` lists exports. Panics at any other item.
fn listed_paths(source: &str) -> BTreeSet<String> {
    let lines = source.lines().map(str::trim);
    let code: Vec<_> = lines.filter(|line| !line.starts_with(['/', '#'])).collect();
    let code = code.join(" ");
    let (mut rest, mut modules, mut paths) = (code.trim(), Vec::new(), BTreeSet::new());
    while !rest.is_empty() {
        if let Some(item) = rest.strip_prefix("pub mod ") {
            let (name, body) = item.split_once(" {").expect("an inline module");
            modules.push(name);
            rest = body;
        } else if let Some(item) = rest.strip_prefix("pub use ") {
            let (tree, following) = item.split_once(';').expect("a semicolon");
            let leaves = tree.split(',').map(|leaf| leaf.trim_end_matches(['}', ' ']));
            let names = leaves.filter_map(|leaf| leaf.rsplit([':', '{', ' ']).next());
            let names = names.filter(|name| !name.is_empty());
            paths.extend(names.map(|name| format!("{}::{name}", modules.join("::"))));
            rest = following;
        } else {
            rest = rest
                .strip_prefix('}')
                .unwrap_or_else(|| panic!("not a re-export: {rest:.60}"));
            modules.pop();
        }
        rest = rest.trim_start();
    }
    paths
}
