//! Issues leaf certificates. A certificate takes two commands: the audited use of the issuer's key, and storing it.
//!
//! A request is checked against this node's copies of its role, issuer, mount and identity, without a read barrier. The first
//! command has a precondition on each, and a rejection is checked again after a barrier.
//!
//! | module | purpose |
//! |---|---|
//! | `routes` | `issue`, `sign` and `sign-verbatim`, and their fields |
//! | `request` | what such a request asks for |
//! | `draft` | a checked certificate that lacks its key, lifetime and signature |
//! | `lifetime` | its validity period |
//! | `acme_order` | the same for ACME |
//! | `leases` | revokes certificates with their leases and tokens |

mod acme_order;
mod draft;
mod leases;
mod lifetime;
mod request;
mod routes;

pub(crate) use acme_order::{AcmeOrder, sign_for_acme};
pub(crate) use leases::{LEASE_JOB, revoke_leased};
pub(crate) use routes::routes;
