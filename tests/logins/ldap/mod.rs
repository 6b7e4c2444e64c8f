//! The LDAP auth method.

mod active_directory;
mod binds;
mod check;
mod config;
mod failures;
mod fixture;
mod groups;
mod manual;
mod names;
mod principal_names;
mod reference;
mod renewal;
pub(crate) mod server;
mod tls;
