//! Code that was written against a released version still compiles.

mod client_calls;
mod client_types;
mod released_paths;
