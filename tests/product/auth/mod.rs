//! Identity providers. The logins that need another server are in `tests/logins`.

pub(crate) mod providers;
