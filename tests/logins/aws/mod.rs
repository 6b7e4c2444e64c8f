//! The AWS auth method.
