//! Signed identity tokens.
