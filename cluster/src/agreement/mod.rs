//! Replica consistency checks (rule 9 of docs/dev/rules.md). They detect accidents: a bad disk, bad RAM,
//! or a bug that makes apply nondeterministic.
//!
//! Invariant: a node that finds its state corrupt, or different from a quorum's, halts even if it is the
//! leader. It does not restart on that state while the cluster can do without it.
//!
//! | module | purpose |
//! |---|---|
//! | `fault` | kinds of fault, and how the node halts on each |
//! | `comparison` | compares this node's digests with those of the other voters |
//! | `exchange` | periodically fetches the other voters' digests |
//! | `scrub` | rescans the stored data, in the background and on request |

mod comparison;
mod exchange;
mod fault;
mod scrub;

pub(crate) use exchange::DigestExchange;
pub(crate) use fault::Fault;
pub(crate) use scrub::{PAUSE as SCRUB_PAUSE, Scrubber};
