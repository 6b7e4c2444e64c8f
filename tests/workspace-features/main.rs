//! A package that only takes part in Cargo's feature resolution.
//!
//! Cargo enables the features that the selected packages ask for. `cargo test -p X` therefore gives some dependencies
//! fewer features than a build of the workspace does, and compiles them and everything above them again. This package
//! depends on everything and has nothing to build, so `scripts/test` selects it beside `X`.
//!
//! May depend on every crate. `tests/white-box/architecture.rs` reports a feature that is missing here.

fn main() {}
