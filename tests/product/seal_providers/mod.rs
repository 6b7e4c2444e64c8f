//! The `transit`, `awskms` and `command` seal slots, against Vault, moto and SoftHSM2 on this host. AWS
//! itself is never contacted.

mod clients;
mod moto;
