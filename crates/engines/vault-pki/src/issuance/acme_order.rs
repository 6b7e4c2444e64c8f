//! Issues the certificate of an ACME order, with the checks of `sign`.

use super::{
    draft::{Content, Draft, IssuedCertificate, mount_ttls},
    lifetime::{Lifetime, RequestedLifetime},
};
use crate::{
    authority::{Issuer, NotAfterBehavior},
    roles::{FoundRole, NameRules, names::COMMON_NAME_CHARACTERS_MAX},
    scope::Scope,
};
use conclave_certificates::Batch;
use conclave_service::operations::Caller;
use conclave_vault::{call::Call, errors::VaultError, identity::TemplateValues};
use conclave_x509::{AltNames, CertificateRequest, Oid, Subject};
use futures::{FutureExt, future::BoxFuture};
use std::{net::IpAddr, time::Duration};

/// An order whose CSR has exactly the names that its account has proven.
pub(crate) struct AcmeOrder<'a> {
    pub(crate) role: &'a FoundRole,
    /// `None`: the role's.
    pub(crate) issuer_ref: Option<&'a str>,
    pub(crate) csr: &'a CertificateRequest,
    pub(crate) max_ttl: Duration,
    /// Without it, the only extended key usage is `ServerAuth`.
    pub(crate) allow_role_ext_key_usage: bool,
}

/// Takes the CSR's key, DNS names and IP addresses, and nothing else. The certificate is always stored, and has no lease.
pub(crate) fn sign_for_acme<'a, B>(
    call: &'a Call<B>,
    caller: &'a Caller,
    order: AcmeOrder<'a>,
) -> BoxFuture<'a, Result<IssuedCertificate, VaultError>> {
    let scope = Scope {
        caller,
        ..Scope::of(call)
    };
    sign(scope, order).boxed()
}

async fn sign(scope: Scope<'_>, order: AcmeOrder<'_>) -> Result<IssuedCertificate, VaultError> {
    let role = &order.role.role;
    role.check_key(&order.csr.public_key)?;
    let (mut common_name, alt_names) = names(order.csr, role.require_cn);
    // An order is for its alternative names, and some clients repeat the first one however long it is.
    if role.enforce_rfc5280 && common_name.len() > COMMON_NAME_CHARACTERS_MAX {
        common_name.clear();
    }
    let subject = Subject {
        common_name,
        ..role.subject.clone()
    };
    NameRules::new(role, &TemplateValues::default()).check(&subject, &alt_names)?;
    let mut content = Content::of_role(role, subject.to_name(), alt_names);
    if !order.allow_role_ext_key_usage {
        content.extensions.extended_key_usage = vec![Oid::SERVER_AUTH];
    }
    let issuer = Issuer::find(scope, order.issuer_ref.unwrap_or(&role.issuer_ref)).await?;
    let mut preconditions = Vec::new();
    let ttls = mount_ttls(scope, role, &mut preconditions).await?;
    let lifetime = Lifetime::new(role, role.fixed_not_after, ttls, RequestedLifetime::default())?;
    let draft = Draft {
        role: order.role.clone(),
        content,
        lifetime: lifetime.at_most(order.max_ttl),
        // A client cannot ask for a shorter lifetime.
        not_after_behavior: match issuer.not_after_behavior {
            NotAfterBehavior::AlwaysEnforceErr => NotAfterBehavior::AlwaysEnforceErr,
            _ => NotAfterBehavior::Truncate,
        },
        issuer,
        storage: Some(Batch::default()),
        preconditions,
    };
    draft.sign(scope, order.csr.public_key.clone()).await
}

/// The common name, which may be empty, and the alternative names, which include it.
fn names(csr: &CertificateRequest, requires_common_name: bool) -> (String, AltNames) {
    let requested = &csr.extensions.alt_names;
    let mut names = AltNames {
        dns_names: requested
            .dns_names
            .iter()
            .map(|name| name.to_ascii_lowercase())
            .collect(),
        ip_addresses: requested.ip_addresses.clone(),
        ..AltNames::default()
    };
    let mut common_name = csr.subject.common_name().to_ascii_lowercase();
    if let Ok(address) = common_name.parse::<IpAddr>() {
        names.ip_addresses.push(address);
        common_name.clear();
    }
    if !common_name.is_empty() {
        names.dns_names.push(common_name.clone());
    } else if requires_common_name {
        let short_name = names
            .dns_names
            .iter()
            .find(|name| name.len() <= COMMON_NAME_CHARACTERS_MAX);
        common_name = short_name.cloned().unwrap_or_default();
    }
    names.dns_names.sort_unstable();
    names.dns_names.dedup();
    names.ip_addresses.sort_unstable();
    names.ip_addresses.dedup();
    (common_name, names)
}
