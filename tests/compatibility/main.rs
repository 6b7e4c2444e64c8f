//! Code that was written against a released version still compiles.

mod released_paths;
