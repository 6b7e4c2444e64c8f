//! The `transit`, `awskms` and `command` seal slots, against Vault, moto and SoftHSM2 on this host. AWS
//! itself is never contacted. `mocks` has the tests that need none of those programs.

pub(crate) mod clients;
mod mocks;
pub(crate) mod moto;
