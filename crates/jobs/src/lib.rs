//! Background jobs.
//!
//! May depend on no other Conclave crate.

mod runner;

pub use runner::{JobOwner, JobRunner, JobSchedule, Run};
