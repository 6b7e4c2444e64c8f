//! Lists and copies secrets, for every kind of import.
//!
//! | module | purpose |
//! |---|---|
//! | `source` | reads a KV mount's names, metadata and values |
//! | `walk` | lists a KV mount recursively, in bounded memory |
//! | `undelete` | undeletes versions temporarily to copy their values |
//! | `scaleway` | reads a project of Scaleway's Secret Manager |
//! | `destination` | writes one secret to the cluster |
//! | `batcher` | combines concurrent requests to the cluster |
//! | `reading` | what a copy has read at the source |
//! | `destroyed` | finds versions that are destroyed at the source but recoverable in the cluster |
//! | `memory_budget` | limits the memory used by values |
//! | `outcome` | the outcome for one secret |

pub(crate) mod batcher;
pub mod destination;
pub mod destroyed;
pub(crate) mod memory_budget;
pub mod outcome;
pub(crate) mod reading;
pub mod scaleway;
pub mod source;
pub mod undelete;
pub mod walk;
