//! A rule set through one API applies to every API.
//!
//! `matrix` runs each rule against each way to write or delete that `apis` lists. The other files test who may change a
//! rule, and what listings and events show.

mod apis;
mod listings;
mod matrix;
mod permissions;
mod scheduled_deletion;
