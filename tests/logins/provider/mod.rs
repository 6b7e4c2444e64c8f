//! The OIDC provider.
