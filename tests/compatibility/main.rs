//! Code that was written against a released version still compiles, and scripts that use its commands still work.
//!
//! If this package does not compile, restore the item with a re-export or a deprecated wrapper. Do not edit the checks.
//! The only paths that a release ever removed are in `removed_paths.txt`.

mod client_calls;
mod client_types;
mod commands;
mod facade;

#[macro_use]
mod checks;
#[allow(dead_code, deprecated, reason = "the code is only type-checked")]
mod by_hand;
#[allow(warnings, clippy::all, reason = "the code is generated, and only type-checked")]
#[rustfmt::skip]
mod released;
#[allow(warnings, clippy::all, reason = "the code is generated, and only type-checked")]
#[rustfmt::skip]
mod released_client;
