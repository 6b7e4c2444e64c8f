//! GitHub logins.

pub(crate) mod mock;
