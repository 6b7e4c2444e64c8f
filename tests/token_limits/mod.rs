//! Limits on tokens and leases are enforced.
