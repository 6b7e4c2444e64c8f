//! What can be asked of the machine, how it travels in the log, and what it answers.

mod audit_retention;
mod entry;
mod operation;
mod outcome;
mod views;

pub use entry::{Entry, EntryResponse, Proposal, Stamp};
pub use operation::{
    Activation, AtAuditLimit, AuditRetention, Command, Create, Expected, Grant, Look, Named, NumberChoice,
    Operation, Precondition, Put, Refusing, SameValue, SealedPart, Step, VersionChange, Which,
};
pub use outcome::{
    Disclosed, Done, Fetched, FetchedValue, LeaseView, Outcome, Refusal, SecretView, VersionView,
};
