//! The secrets engines and auth methods that a node serves. A new one is a crate that defines a
//! [`Backend`](conclave_vault::backend::Backend), and a line here.

use conclave_vault::backend::Backends;

pub(crate) static BACKENDS: Backends = Backends(&[
    &conclave_vault::system::BACKEND,
    &conclave_vault::identity::BACKEND,
    &conclave_vault::tokens::BACKEND,
    &conclave_vault::kv::V1,
    &conclave_vault::kv::V2,
    &conclave_vault::cubbyhole::BACKEND,
    &conclave_vault::logins::userpass::BACKEND,
    &conclave_vault::logins::approle::BACKEND,
    &conclave_vault::logins::jwt::JWT,
    &conclave_vault::logins::jwt::OIDC,
    &conclave_vault::logins::kubernetes::BACKEND,
    &conclave_vault::logins::cert::BACKEND,
]);
