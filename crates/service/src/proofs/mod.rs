//! What a node does by itself so that the audit can be proven: it signs checkpoints, and writes the archive.

mod archiver;
mod cosigner;

pub use archiver::Archiver;
pub use cosigner::Cosigner;
