//! Black-box tests of logins and identity tokens. They start OpenLDAP, moto and a mock of GitHub on loopback.

mod aws;
mod commands;
mod github;
mod identity_tokens;
mod import;
mod ldap;
mod lockout;
mod provider;
#[path = "../product/apis/vault_reference/server.rs"]
#[allow(dead_code)]
mod real_vault;
