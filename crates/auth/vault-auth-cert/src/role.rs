//! A certificate role: which certificates it trusts, the constraints on their names, and its token settings.

use super::{certificate::Certificate, revocations::KnownRevocations};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_files::{
    certificate_flaws::{CertificateFlaw, describe_tls_error},
    pem,
};
use conclave_identity::{
    RoleTrustStore, check_validity_and_usage, is_ca,
    jwt::{PublicKey, matches_glob},
};
use conclave_pki::certificate_pem;
use conclave_types::plaintext;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Field, Fields, Kind, Setting, Table,
        codec::{Codec, Count, Millis, Text, Texts},
        field, setting,
    },
    history,
    logins::{DeprecatedField, TokenParameters},
};
use rustls::CertificateError;
use rustls_pki_types::{CertificateDer, UnixTime, pem::PemObject};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use x509_parser::{
    oid_registry::OID_SIG_ECDSA_WITH_SHA512,
    prelude::{FromDer, X509Certificate},
};
use zeroize::Zeroizing;

/// A stored role. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub(super) parameters: TokenParameters,
    /// One or more certificates in plain PEM: see [`to_plain_pem`].
    pub(super) certificate: String,
    pub(super) display_name: String,
    pub(super) wanted: Constraints,
    ocsp_max_retries: Option<u32>,
    ocsp_this_update_max_age_ms: u64,
}

/// Constraints on a client certificate. It must match one pattern of each non-empty list, where `*` matches
/// any characters.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Constraints {
    allowed_names: Vec<String>,
    allowed_common_names: Vec<String>,
    allowed_dns_sans: Vec<String>,
    allowed_email_sans: Vec<String>,
    allowed_uri_sans: Vec<String>,
    allowed_organizations: Vec<String>,
    allowed_organizational_units: Vec<String>,
    /// `OID:pattern` entries, all of which must match.
    required_extensions: Vec<String>,
    /// Not a constraint: the values of these extensions are copied into the token's metadata.
    pub(super) allowed_metadata_extensions: Vec<String>,
}

const CERTIFICATE: &str = "certificate";
pub(super) const ORGANIZATIONS: &str = "allowed_organizations";
const REQUIRED: &str = "required_extensions";
const METADATA: &str = "allowed_metadata_extensions";
/// The maximum number of certificates in a role, and their maximum size in PEM.
const CERTIFICATES_MAX: usize = 16;
const CERTIFICATES_BYTES_MAX: usize = 64 * 1024;

const NO_OCSP: &str =
    "Nodes do not query OCSP servers. Upload the CA's revocation list to `crls/NAME` instead.";
/// Vault's default, which tools that compare a role with their plan expect.
const DEFAULT_OCSP_RETRIES: u32 = 4;

const SETTINGS: Table<Role> = Table::new(&[
    Setting::new(
        field(
            CERTIFICATE,
            Kind::Text,
            "The CA certificates that issue client certificates, or one client's certificate, in PEM.",
        )
        .format("pem")
        .required(),
        Role::parse_certificate,
        |role| json!(role.certificate),
    ),
    setting!(
        "display_name",
        Text,
        Role.display_name,
        "The display name of tokens. Default: the role's name."
    ),
    setting!(
        "allowed_names",
        Texts,
        Role.wanted.allowed_names,
        "Deprecated. Patterns for the common name, DNS names and e-mail addresses."
    )
    .deprecated(),
    setting!(
        "allowed_common_names",
        Texts,
        Role.wanted.allowed_common_names,
        "Patterns for the common name; `*` matches any text."
    ),
    setting!(
        "allowed_dns_sans",
        Texts,
        Role.wanted.allowed_dns_sans,
        "Patterns for DNS names."
    ),
    setting!(
        "allowed_email_sans",
        Texts,
        Role.wanted.allowed_email_sans,
        "Patterns for e-mail addresses."
    ),
    setting!(
        "allowed_uri_sans",
        Texts,
        Role.wanted.allowed_uri_sans,
        "Patterns for URIs."
    ),
    setting!(
        ORGANIZATIONS,
        Texts,
        Role.wanted.allowed_organizations,
        "Patterns for the subject's organization (O)."
    ),
    setting!(
        "allowed_organizational_units",
        Texts,
        Role.wanted.allowed_organizational_units,
        "Patterns for the subject's organizational unit (OU)."
    ),
    setting!(
        REQUIRED,
        Texts,
        Role.wanted.required_extensions,
        "Extensions that must all be present and match, as `1.2.3.4:text*`."
    ),
    setting!(
        METADATA,
        Texts,
        Role.wanted.allowed_metadata_extensions,
        "OIDs of extensions that are copied into the token's metadata."
    ),
    Setting::new(
        field(
            "lease",
            Kind::Integer,
            "Deprecated name of `token_ttl`, in seconds.",
        )
        .replaced_by("token_ttl"),
        Role::parse_lease,
        |_| Value::Null,
    )
    .write_only(),
    Setting::unstored(
        field("name", Kind::Text, "The role's name, which is part of the path.").informational(),
    ),
    unsupported_ocsp("ocsp_enabled", Kind::Flag, |_| json!(false)),
    unsupported_ocsp("ocsp_fail_open", Kind::Flag, |_| json!(false)),
    unsupported_ocsp("ocsp_query_all_servers", Kind::Flag, |_| json!(false)),
    unsupported_ocsp("ocsp_ca_certificates", Kind::Text, |_| json!("")),
    unsupported_ocsp("ocsp_servers_override", Kind::Texts, |_| json!([])),
    Setting::<Role>::new(
        field(
            "ocsp_max_retries",
            Kind::Integer,
            "Applies only with `ocsp_enabled`.",
        )
        .default_json("4")
        .informational(),
        |role, fields, name| {
            role.ocsp_max_retries = Count::parse(fields, name)?.or(role.ocsp_max_retries);
            Ok(())
        },
        |role| json!(role.ocsp_max_retries.unwrap_or(DEFAULT_OCSP_RETRIES)),
    ),
    setting!(
        "ocsp_this_update_max_age",
        Millis,
        Role.ocsp_this_update_max_age_ms,
        "Applies only with `ocsp_enabled`."
    )
    .informational(),
]);

const fn unsupported_ocsp(name: &'static str, kind: Kind, render: fn(&Role) -> Value) -> Setting<Role> {
    Setting::new(field(name, kind, NO_OCSP).rejected(), |_, _, _| Ok(()), render)
}

const DEPRECATED_FIELDS: [DeprecatedField; 5] = [
    DeprecatedField::BoundCidrs,
    DeprecatedField::MaxTtl,
    DeprecatedField::Period,
    DeprecatedField::Policies,
    DeprecatedField::Ttl,
];

impl Record for Role {
    const KIND: &'static str = "cert role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = self.parameters.writable_with(SETTINGS.writable(self));
        history::named_view("role", "certs", name, fields)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// Why a role rejects a certificate.
pub(super) enum CertificateRejection {
    /// The certificate does not satisfy the role's constraints.
    Names,
    /// The role does not trust the certificate, for this reason.
    Certificate(String),
}

impl CertificateRejection {
    pub(super) fn untrusted() -> Self {
        Self::Certificate("no role trusts it".to_owned())
    }

    pub(super) fn revoked() -> Self {
        Self::Certificate("it was revoked".to_owned())
    }
}

impl Role {
    pub(super) fn fields() -> Vec<Field> {
        [SETTINGS.fields(), TokenParameters::fields(&DEPRECATED_FIELDS)].concat()
    }

    /// The role as a read returns it.
    pub(super) fn render(&self) -> BTreeMap<&'static str, Value> {
        let mut view = self.parameters.render();
        view.extend(SETTINGS.render(self));
        view
    }

    fn parse_certificate(&mut self, fields: &Fields, name: &'static str) -> Result<(), VaultError> {
        let Some(text) = fields.string(name)? else {
            return Ok(());
        };
        let field_error = |reason: String| VaultError::field(name, reason);
        self.certificate = to_plain_pem(&text).map_err(field_error)?;
        let certificates = self.certificates().map_err(field_error)?;
        if let Some(index) = certificates
            .iter()
            .position(|der| PublicKey::from_certificate(der).is_err())
        {
            return Err(field_error(format!(
                "certificate {} has an unsupported key; use RSA with 2048 to 8192 bits, ECDSA on P-256 or P-384, or \
                 Ed25519",
                index + 1
            )));
        }
        Ok(())
    }

    fn parse_lease(&mut self, fields: &Fields, name: &'static str) -> Result<(), VaultError> {
        let has_ttl = fields.is_truthy("token_ttl") || fields.is_truthy("ttl");
        if let Some(seconds) = fields.integer(name)?.filter(|_| !has_ttl) {
            let ttl_ms = u64::try_from(seconds)
                .ok()
                .and_then(|seconds| seconds.checked_mul(1_000));
            let field_error = || VaultError::field(name, "it must be a positive number of seconds");
            self.parameters.ttl_ms = ttl_ms.ok_or_else(field_error)?;
        }
        Ok(())
    }

    /// Stores what the request sets, and returns warnings.
    pub(super) fn update(&mut self, name: &str, fields: &Fields) -> Result<Vec<String>, VaultError> {
        self.parameters.update(fields, &DEPRECATED_FIELDS)?;
        SETTINGS.update(self, fields)?;
        if self.display_name.is_empty() {
            name.clone_into(&mut self.display_name);
        }
        self.wanted.check()?;
        let field_error = |reason: String| VaultError::field(CERTIFICATE, reason);
        let now = UnixTime::now();
        let mut warnings = Vec::new();
        // Vault accepts such a bundle, and returns the key to everyone who may read the role.
        if self.certificate.contains("PRIVATE KEY") {
            self.certificate = CertificateDer::pem_slice_iter(self.certificate.as_bytes())
                .map(|der| der.map(|der| certificate_pem(&der)))
                .collect::<Result<_, _>>()
                .map_err(|error| field_error(format!("failed to parse certificate: {error}")))?;
            warnings.push(
                "`certificate` had a private key, which was left out; a role needs only certificates"
                    .to_owned(),
            );
        }
        for certificate in &self.certificates().map_err(field_error)? {
            match check_validity_and_usage(certificate, now) {
                Err(CertificateError::InvalidPurpose) if !is_ca(certificate) => {
                    let reason = "nonCA certificates should have TLS client authentication set as an extended key \
                                  usage";
                    return Err(field_error(reason.to_owned()));
                }
                Err(CertificateError::Expired | CertificateError::NotValidYet) => {
                    let warning =
                        "a certificate has expired or is not valid yet, so it allows no logins at present";
                    warnings.push(warning.to_owned());
                }
                _ => {}
            }
            if is_ca(certificate) && is_signed_with_ecdsa_sha512(certificate) {
                let warning = "a CA is signed with ECDSA and SHA-512; client certificates that are signed that way cannot \
                               be verified, so issue them with SHA-256 or SHA-384";
                warnings.push(warning.to_owned());
            }
        }
        Ok(warnings)
    }

    /// The trusted certificates. If the first is a CA, all count. Otherwise only the first does, because a
    /// role for one client may contain its whole chain.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        if self.certificate.len() > CERTIFICATES_BYTES_MAX {
            return Err(format!("it has more than {CERTIFICATES_BYTES_MAX} bytes"));
        }
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.certificate.as_bytes()).collect();
        let mut certificates = read.map_err(|error| format!("failed to parse certificate: {error}"))?;
        if certificates.is_empty() {
            return Err("failed to parse certificate: no PEM certificate found".to_owned());
        }
        if certificates.len() > CERTIFICATES_MAX {
            return Err(format!("it has more than {CERTIFICATES_MAX} certificates"));
        }
        if !is_ca(&certificates[0]) {
            certificates.truncate(1);
        }
        for certificate in &certificates {
            if X509Certificate::from_der(certificate).is_err() {
                return Err("failed to parse certificate".to_owned());
            }
            if let Some(problem) = CertificateFlaw::of_version(certificate) {
                return Err(problem.to_string());
            }
        }
        Ok(certificates)
    }

    /// Whether the role trusts a CA rather than one client's certificate.
    pub(super) fn trusts_ca(&self) -> bool {
        let role_certificates = self.certificates().unwrap_or_default();
        role_certificates.first().is_some_and(|first| is_ca(first))
    }

    /// Checks a presented chain, whose first element is `certificate`. Revoked and expired certificates are
    /// not trusted.
    pub(super) fn check_chain(
        &self,
        certificate: &Certificate,
        chain: &[CertificateDer<'static>],
        revocations: &KnownRevocations,
    ) -> Result<(), CertificateRejection> {
        if !self.wanted.matches(certificate) {
            return Err(CertificateRejection::Names);
        }
        let (now, to_rejection) = (UnixTime::now(), CertificateRejection::Certificate);
        let mut role_certificates = revocations.unrevoked(&self.certificates().map_err(to_rejection)?)?;
        role_certificates.retain(|certificate| {
            !matches!(
                check_validity_and_usage(certificate, now),
                Err(CertificateError::Expired | CertificateError::NotValidYet)
            )
        });
        // Drop revoked intermediates instead of failing: another path to the CA may avoid them.
        let unrevoked = revocations.unrevoked(chain)?;
        if unrevoked.first() != chain.first() {
            return Err(CertificateRejection::revoked());
        }
        let verification = RoleTrustStore::new(&role_certificates).verify_chain(&unrevoked, now);
        verification.map_err(|error| to_rejection(describe_tls_error(&error)))
    }
}

impl Constraints {
    fn check(&self) -> Result<(), VaultError> {
        let is_number = |text: &str| text.split('.').all(|part| part.parse::<u64>().is_ok());
        let mut extensions = self.required_extensions.iter().map(|text| text.split_once(':'));
        if !extensions.all(|extension| extension.is_some_and(|(number, _)| is_number(number))) {
            let reason = "each entry must be an OID, a colon and a pattern, like 1.2.3.4:text";
            return Err(VaultError::field(REQUIRED, reason));
        }
        if !self
            .allowed_metadata_extensions
            .iter()
            .all(|text| is_number(text))
        {
            return Err(VaultError::field(
                METADATA,
                "each entry must be an OID, like 1.2.3.4",
            ));
        }
        Ok(())
    }

    fn matches(&self, certificate: &Certificate) -> bool {
        let common_name = std::slice::from_ref(&certificate.common_name);
        let names = [common_name, &certificate.dns_names, &certificate.emails].concat();
        let lists: [(&Vec<String>, &[String]); 7] = [
            (&self.allowed_organizations, &certificate.organizations),
            (&self.allowed_names, &names),
            (&self.allowed_common_names, common_name),
            (&self.allowed_dns_sans, &certificate.dns_names),
            (&self.allowed_email_sans, &certificate.emails),
            (&self.allowed_uri_sans, &certificate.uris),
            (
                &self.allowed_organizational_units,
                &certificate.organizational_units,
            ),
        ];
        let one_fits = |(globs, names): (&Vec<String>, &[String])| {
            let fits = |glob: &String| names.iter().any(|name| matches_glob(glob, name));
            globs.is_empty() || globs.iter().any(fits)
        };
        let has_extension = |requirement: &String| {
            let (number, glob) = requirement.split_once(':').unwrap_or((requirement, ""));
            let extension = certificate.extensions.get(number);
            extension.is_some_and(|extension| matches_glob(glob, extension))
        };
        lists.into_iter().all(one_fits) && self.required_extensions.iter().all(has_extension)
    }
}

/// Returns a bundle in the form in which it is stored: unchanged if it is plain PEM, and re-encoded otherwise.
///
/// The handshake index counts the certificates of each stored role, so every node of every release must find the same
/// ones in it. That is why [`Role::certificates`] reads only plain PEM.
fn to_plain_pem(text: &str) -> Result<String, String> {
    if text.len() > CERTIFICATES_BYTES_MAX {
        return Err(format!("it has more than {CERTIFICATES_BYTES_MAX} bytes"));
    }
    let certificates = pem::parse_certificates(text);
    let certificates = certificates.map_err(|error| format!("failed to parse certificate: {error}"))?;
    let plain_certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    if plain_certificates.is_ok_and(|plain_certificates| plain_certificates == certificates) {
        return Ok(text.to_owned());
    }
    Ok(certificates.iter().map(|der| certificate_pem(der)).collect())
}

fn is_signed_with_ecdsa_sha512(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, certificate)| certificate.signature_algorithm.algorithm == OID_SIG_ECDSA_WITH_SHA512)
}

impl From<CertificateRejection> for VaultError {
    fn from(rejection: CertificateRejection) -> Self {
        match rejection {
            CertificateRejection::Names => {
                invalid("no chain matching all constraints could be found for this login certificate")
            }
            CertificateRejection::Certificate(reason) => invalid(format!(
                "invalid certificate or no client certificate supplied: {reason}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::certificate::tests::certificate, *};
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    };

    fn role_from_json(mut body: Value) -> Result<Role, VaultError> {
        if body.get(CERTIFICATE).is_none() {
            body[CERTIFICATE] = issuer(|_| {}).pem().into();
        }
        let mut role = Role::default();
        role.update("web", &Fields::read(body.to_string().as_bytes())?)
            .map(|_| role)
    }

    fn issuer(change: impl FnOnce(&mut CertificateParams)) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        change(&mut params);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn a_certificate_must_match_the_role_constraints() {
        for (constraints, fits) in [
            (json!({}), true),
            (json!({"allowed_names": "nobody,*.example"}), true),
            (json!({"allowed_names": "spiffe://*"}), false),
            (json!({"allowed_common_names": ["web-*"]}), true),
            (json!({"allowed_common_names": ["web"]}), false),
            (json!({"allowed_dns_sans": "web.example"}), true),
            (json!({"allowed_dns_sans": "web-1"}), false),
            (json!({"allowed_email_sans": "*@a.example"}), true),
            (json!({"allowed_email_sans": "*@b.example"}), false),
            (json!({"allowed_uri_sans": "spiffe://a/*"}), true),
            (json!({"allowed_uri_sans": "spiffe://b/*"}), false),
            (json!({"allowed_organizations": "Other,Example*"}), true),
            (json!({"allowed_organizations": "payments"}), false),
            (json!({"allowed_organizational_units": "payments"}), true),
            (json!({"allowed_organizational_units": "pay"}), false),
            (
                json!({"allowed_common_names": "web-1", "allowed_dns_sans": "other"}),
                false,
            ),
            (json!({REQUIRED: ["1.2.3.4:li*", "1.2.3.5:*"]}), true),
            (json!({REQUIRED: ["1.2.3.4:li*", "1.2.3.9:*"]}), false),
            (json!({REQUIRED: "1.2.3.4:test"}), false),
        ] {
            let role = role_from_json(constraints.clone()).unwrap_or_else(|error| panic!("{error:?}"));
            assert_eq!(role.wanted.matches(&certificate()), fits, "{constraints}");
            assert_eq!(role.display_name, "web");
        }
    }

    #[test]
    fn an_unusable_role_is_rejected() {
        let for_servers = issuer(|params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
        let many = issuer(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        for (body, field) in [
            (json!({CERTIFICATE: ""}), CERTIFICATE),
            (json!({CERTIFICATE: "no certificate"}), CERTIFICATE),
            (json!({CERTIFICATE: for_servers.pem()}), CERTIFICATE),
            (json!({CERTIFICATE: many.pem().repeat(17)}), CERTIFICATE),
            (
                json!({CERTIFICATE: many.pem() + &" ".repeat(65_536)}),
                CERTIFICATE,
            ),
            (json!({REQUIRED: "1.2.3.4"}), REQUIRED),
            (json!({REQUIRED: "a:b"}), REQUIRED),
            (json!({METADATA: "1.2.3.4:a"}), METADATA),
            (json!({"lease": -1}), "lease"),
            (json!({"ocsp_enabled": true}), "ocsp_enabled"),
            (
                json!({"ocsp_servers_override": "http://a"}),
                "ocsp_servers_override",
            ),
        ] {
            let rejected = role_from_json(body.clone()).err();
            assert!(
                matches!(rejected, Some(VaultError::Field { name, .. }) if name == field),
                "{body}: {rejected:?}"
            );
        }
    }

    #[test]
    fn a_chain_starting_with_a_leaf_trusts_only_that_leaf() {
        let authority = issuer(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
        let client = CertificateParams::default()
            .signed_by(&KeyPair::generate().unwrap(), &authority)
            .unwrap();
        let named = |pem: String| {
            let role = role_from_json(json!({CERTIFICATE: pem, "lease": 60}));
            let role = role.unwrap_or_else(|error| panic!("{error:?}"));
            assert_eq!(role.parameters.ttl_ms, 60_000);
            role.certificates().unwrap()
        };
        assert_eq!(named(client.pem() + &authority.pem()), [client.der().clone()]);
        assert_eq!(named(authority.pem() + &client.pem()).len(), 2);
    }
}
