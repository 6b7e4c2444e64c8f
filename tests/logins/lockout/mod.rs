//! Lockout settings.
