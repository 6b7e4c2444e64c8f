//! Scaleway's Secret Manager API against real nodes.

mod bad_input;
mod clients;
mod lists;
mod quickstart;
mod regions;
mod secrets;
mod versions;
