//! A small LDAP client: StartTLS, simple binds and searches, one operation at a time.
//!
//! The client of `ldap3` buffers messages of any size and parses them recursively, so a server could abort the node.

mod ber;
mod connection;
mod error;
mod filter;
mod messages;

pub(crate) use connection::{Connection, Timeouts, Transport};
pub(crate) use error::LdapError;
pub(crate) use filter::Filter;
pub(crate) use messages::{Entry, Outcome, Scope, Search};
