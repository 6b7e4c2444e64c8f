//! White-box tests: they read what a node stored, call server crates next to a running node, or check the
//! repository.
//!
//! May depend on every crate. A test that only needs the binary belongs in `tests/product`, which compiles
//! less often.

mod architecture;
mod background_tasks;
mod blind_disk;
mod build_commit;
mod credential_parsing;
mod database_drivers;
mod documents;
mod engine_keys;
mod guides;
mod hidden_spellings;
mod history_views;
mod installers;
#[path = "../support/lone_node.rs"]
mod lone_node;
mod release_check;
mod release_files;
mod released;
mod released_build_names;
mod released_fixture;
mod released_format_2;
mod released_format_3;
mod released_format_4;
mod released_format_5;
mod released_raise;
mod revocation;
mod seal;
