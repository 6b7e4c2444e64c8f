//! The CLI's commands that show history.
//!
//! | module | purpose |
//! |---|---|
//! | `command` | `conclave history` |
//! | `object` | `policy history`, `secret history` and the like |
//! | `selection` | the options that select secrets or configuration |
//! | `pages` | reads history, and joins the parts of a change |
//! | `text` | changes and differences for people |
//! | `previous_version` | the version to which `secret rollback` returns |
//!
//! May depend on `conclave-cli-connection`, `conclave-cli-io` and the client; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod command;
mod object;
mod pages;
mod previous_version;
mod selection;
mod text;

pub use command::History;
pub use object::{ObjectHistory, SecretHistory};
pub use pages::post;
pub use previous_version::PreviousVersion;
pub use selection::Selection;
pub use text::difference_lines;
