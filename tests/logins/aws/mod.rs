//! The AWS auth method, against moto with signature checks. AWS itself is not tried.
//!
//! Every mount has both endpoints on loopback before its first login or role, and no node has an AWS identity. So no test can
//! reach AWS or a metadata service.

// The AWS engine's tests use the rest of it.
#[allow(dead_code)]
#[path = "../../databases/aws/moto.rs"]
pub(crate) mod moto;
mod principals;
