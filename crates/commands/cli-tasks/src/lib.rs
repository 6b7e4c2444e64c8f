//! The commands for administrative tasks. The nodes run the tasks; these commands send the requests and print the results.
//!
//! May depend on the client and the other CLI crates, never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access;
mod app;
pub mod effective;
pub mod input_files;
mod people;
mod removal;
pub mod report;
mod share;
mod sso;
mod team;
mod undo;

pub use app::App;
pub use people::{User, offboarded_warning, report_offboarded};
pub use share::Share;
pub use sso::Sso;
pub use team::Team;
pub use undo::Undo;

use conclave_cli_connection::vault::VaultSession;

/// The addresses with which this command reaches the cluster.
fn cluster_addresses(session: &VaultSession) -> Vec<String> {
    let addresses = session.client().addresses();
    addresses
        .map(|address| address.origin().ascii_serialization())
        .collect()
}
