//! Scaleway's Secret Manager API against real nodes.

mod bad_input;
mod clients;
mod document;
mod lists;
mod secrets;
mod versions;
