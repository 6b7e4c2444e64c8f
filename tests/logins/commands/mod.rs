//! The commands and tasks that use these logins.
