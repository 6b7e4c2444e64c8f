//! Integration tests of the log and the state machine adapter, including crash recovery.

mod disk;
mod log;
mod speed;
mod state;
mod suite;
mod support;
