//! The client of a cluster: setec's methods and Conclave's own API over HTTPS.
//!
//! It knows several nodes. A request goes to one of them; when that one cannot be reached, or says
//! that it cannot serve, the next is tried until a deadline. The invariant: a request is sent again
//! only when it was certainly not carried out, or when carrying it out twice is the same as once
//! (see [`Repetition`]).
//!
//! May depend on `conclave-proto`, `conclave-outbound`, `conclave-pki` and the crates below them; never on RocksDB,
//! openraft or axum.

mod backup;
mod error;
mod follow;
mod import;
mod join;
mod keyed;
mod own;
mod own_certificate;
mod refused_certificate;
mod setec;
mod setec_server;
mod settings;
mod source_retries;
mod transport;

pub use backup::Download;
pub use error::ClientError;
pub use follow::{Followed, Follower, Received};
pub use keyed::{KeyedAnswer, KeyedClient};
pub use setec::{SecretInfo, SecretValue};
pub use settings::{Settings, SettingsError};
pub use transport::{Client, Repetition};
