//! The LDAP auth method.

#[allow(dead_code)]
pub(crate) mod server;
