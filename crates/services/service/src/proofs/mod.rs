//! The background jobs that make the audit log verifiable: signing checkpoints and writing the archive.

mod archiver;
mod cosigner;

pub use archiver::Archiver;
pub use cosigner::Cosigner;
