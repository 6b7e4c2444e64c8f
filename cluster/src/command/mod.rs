//! The state machine's interface: commands, their batching into Raft entries, and their outcomes.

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
