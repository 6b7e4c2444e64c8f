//! The secrets engines and auth methods that a node serves. A new one is a crate that defines a
//! [`Backend`](conclave_vault::backend::Backend), and a line here.

use conclave_certificates::CertificateEngine;
use conclave_vault::backend::Backends;

pub(crate) static BACKENDS: Backends = Backends(&[
    &conclave_vault_sys::BACKEND,
    &conclave_vault::identity::BACKEND,
    &conclave_vault_identity_tokens::BACKEND,
    &conclave_vault_oidc_provider::BACKEND,
    &conclave_vault::tokens::BACKEND,
    &conclave_vault_kv::V1,
    &conclave_vault_kv::V2,
    &conclave_vault_kv::cubbyhole::BACKEND,
    &conclave_vault_aws::BACKEND,
    &conclave_vault_database::BACKEND,
    &conclave_vault_pki::BACKEND,
    &conclave_vault_ssh::BACKEND,
    &conclave_vault_transit::BACKEND,
    &conclave_vault_auth_userpass::BACKEND,
    &conclave_vault_auth_approle::BACKEND,
    &conclave_vault_auth_jwt::JWT,
    &conclave_vault_auth_jwt::OIDC,
    &conclave_vault_auth_kubernetes::BACKEND,
    &conclave_vault_auth_cert::BACKEND,
    &conclave_vault_auth_aws::BACKEND,
    &conclave_vault_auth_github::BACKEND,
    &conclave_vault_auth_ldap::BACKEND,
]);

/// Those of them that issue certificates.
pub(crate) static CERTIFICATE_ENGINES: &[&CertificateEngine] = &[
    &conclave_vault_pki::CERTIFICATES,
    &conclave_vault_ssh::CERTIFICATES,
];

/// Describes the metrics that backends define themselves.
pub(crate) fn register_metrics() {
    conclave_vault_auth_aws::register_metrics();
    conclave_vault_auth_github::register_metrics();
    conclave_vault_auth_ldap::register_metrics();
    conclave_vault_database::register_metrics();
    conclave_vault_identity_tokens::register_metrics();
    conclave_vault_oidc_provider::metric_definitions::describe();
}
