//! Grants, keys and what the CLI reports to operators.
