//! `conclave init` on a workstation: a cluster's offline directory and the bundles for its nodes.
//!
//! May depend on `conclave-cli-connection`, `conclave-config`, `conclave-pki` and the crates below them; never on a
//! server crate, because it is part of the client for laptops.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod bundle;
mod cluster;
mod directory;

pub use bundle::{Bundle, BundleFile, BundleKind};
pub use cluster::{ClusterRecord, HelmRelease, Node};
pub use directory::{ClusterDirectory, DEFAULT_DIRECTORY};
