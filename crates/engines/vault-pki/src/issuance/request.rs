//! What a request for a leaf certificate asks for, from its fields and its CSR.

use super::{draft::Content, lifetime::RequestedLifetime};
use crate::{
    errors::key_error,
    fields::{bits, flag, text},
    roles::{
        DEFAULT_KEY_USAGE, FoundRole, List, NameRules, Role, Usages,
        names::{check_uri, is_hostname, quoted, to_ascii},
    },
};
use conclave_key_algorithms::KeyType;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, codec::Codec, field},
    identity::TemplateValues,
};
use conclave_x509::{
    AltNames, CertificateRequest, Extensions, KeyKind, KeyUsage, Oid, OtherName, Subject, parse_time,
};
use std::net::IpAddr;

/// More names than this do not fit into a certificate. It bounds the work of checking them.
const NAMES_MAX: usize = 4_096;

pub(super) const COMMON_NAME: Field = field("common_name", Kind::Text, "The subject's common name.");
pub(super) const ALT_NAMES: Field = field("alt_names", Kind::Texts, "DNS names and email addresses.");
pub(super) const IP_SANS: Field = field("ip_sans", Kind::Texts, "IP addresses.");
pub(super) const URI_SANS: Field = field("uri_sans", Kind::Texts, "URIs.");
pub(super) const OTHER_SANS: Field = field("other_sans", Kind::Texts, "Other names, as `OID;UTF8:VALUE`.");
pub(super) const SERIAL_NUMBER: Field = field(
    "serial_number",
    Kind::Text,
    "The serial number of the subject, not of the certificate.",
);
pub(super) const USER_IDS: Field = field("user_ids", Kind::Texts, "The subject's user IDs.");
pub(super) const EXCLUDE_CN: Field = field(
    "exclude_cn_from_sans",
    Kind::Flag,
    "Leaves the common name out of the alternative names.",
);
pub(super) const TTL: Field = field(
    "ttl",
    Kind::Duration,
    "The lifetime. It is capped at the role's `max_ttl`.",
);
pub(super) const NOT_AFTER: Field = field(
    "not_after",
    Kind::Text,
    "The expiry in RFC 3339, instead of `ttl`. It is capped in the same way.",
);
pub(super) const KEY_TYPE: Field = field(
    "key_type",
    Kind::Text,
    "The type of the key, if the role's is `any`. The default is `ec`.",
)
.one_of(&["rsa", "ec", "ed25519"]);
pub(super) const KEY_BITS: Field = field(
    "key_bits",
    Kind::Integer,
    "The size of the key, if the role's type is `any`.",
);
pub(super) const KEY_USAGE: Field = field("key_usage", Kind::Texts, "The key usages, if the CSR has none.")
    .default_json(r#"["DigitalSignature", "KeyAgreement", "KeyEncipherment"]"#);
pub(super) const EXT_KEY_USAGE: Field = field(
    "ext_key_usage",
    Kind::Texts,
    "The extended key usages by name, if the CSR has none.",
);
pub(super) const EXT_KEY_USAGE_OIDS: Field = field(
    "ext_key_usage_oids",
    Kind::Texts,
    "The extended key usages by OID, if the CSR has none.",
);
pub(super) const SIGNATURE_BITS: Field = field(
    "signature_bits",
    Kind::Integer,
    "The hash size if the issuer has an RSA key: 256, 384 or 512. 0: 256.",
);
pub(super) const USE_PSS: Field = field(
    "use_pss",
    Kind::Flag,
    "Whether an issuer with an RSA key signs with PSS.",
);

pub(super) fn lifetime(fields: &Fields) -> Result<RequestedLifetime, VaultError> {
    let not_after = Some(text(fields, &NOT_AFTER)?).filter(|text| !text.is_empty());
    let not_after = not_after.map(|text| parse_time(&text)).transpose();
    Ok(RequestedLifetime {
        ttl_s: fields.lifetime(TTL.name)?.as_secs(),
        not_after: not_after.map_err(|error| VaultError::field(NOT_AFTER.name, error))?,
    })
}

/// The type of the key that `issue` generates.
pub(super) fn key_type(
    fields: &Fields,
    role: &Role,
    warnings: &mut Vec<String>,
) -> Result<KeyType, VaultError> {
    let (name, bits) = (text(fields, &KEY_TYPE)?, bits(fields, &KEY_BITS)?);
    let key_type = match role.key_kind {
        Some(key_kind) => {
            if !name.is_empty() || bits != 0 {
                warnings.push(
                    "key_type and key_bits have no effect, because the role sets the key's type.".to_owned(),
                );
            }
            key_kind.key_type(role.key_bits)
        }
        None if name.is_empty() => KeyKind::Ec.key_type(bits),
        None => KeyKind::parse(&name).and_then(|key_kind| key_kind.key_type(bits)),
    };
    key_type.map_err(key_error)
}

/// The content for `issue` and `sign`, if the role allows it.
pub(super) fn content(
    fields: &Fields,
    csr: Option<&CertificateRequest>,
    role: &Role,
    values: &TemplateValues,
) -> Result<Content, VaultError> {
    if let Some(csr) = csr {
        role.check_key(&csr.public_key)?;
        // Vault cannot parse a CSR with a malformed URI, even if the role takes no names from it.
        csr.extensions
            .alt_names
            .uris
            .iter()
            .try_for_each(|uri| check_uri(uri))?;
    }
    let subject = subject(fields, csr, role)?;
    let mut alt_names = match csr.filter(|_| role.use_csr_sans) {
        Some(csr) => csr.extensions.alt_names.clone(),
        None => alt_names(fields)?,
    };
    alt_names.other_names.extend(other_names(fields)?);
    if !flag(fields, &EXCLUDE_CN)? {
        add_common_name(&mut alt_names, &subject.common_name)?;
    }
    check_names(role, values, &subject, &mut alt_names)?;
    let mut content = Content::of_role(role, subject.to_name(), alt_names);
    if let Some(csr) = csr {
        content.warnings = csr_warnings(fields, csr, role);
    }
    Ok(content)
}

/// The content for `sign-verbatim`: the CSR's subject and extensions, unless they would make a CA.
pub(super) fn verbatim_content(fields: &Fields, csr: &CertificateRequest) -> Result<Content, VaultError> {
    let key_usage = List::parse(fields, KEY_USAGE.name)?;
    let usages = Usages::parse(
        &key_usage.unwrap_or_else(|| DEFAULT_KEY_USAGE.map(str::to_owned).to_vec()),
        &items(fields, &EXT_KEY_USAGE)?,
        &items(fields, &EXT_KEY_USAGE_OIDS)?,
    )?;
    let basic_constraints = csr.extensions.basic_constraints;
    if basic_constraints.is_some_and(|constraints| constraints.is_ca) {
        return Err(invalid(
            "refusing to accept CSR with Basic Constraints extension setting isCA=true; use root/sign-intermediate",
        ));
    }
    // Without basic constraints, this usage makes it a CA for some verifiers.
    if (csr.extensions.key_usage | usages.key_usage).contains(KeyUsage::CERT_SIGN) {
        return Err(invalid(
            "sign-verbatim does not grant the key usage CertSign; use root/sign-intermediate",
        ));
    }
    if csr.has_unread_alt_names {
        return Err(invalid(format!(
            "{UNREAD_NAMES}, so the audit log could not name them"
        )));
    }
    let (mut alt_names, mut verbatim) = (csr.extensions.alt_names.clone(), csr.verbatim_extensions());
    // OpenSSL takes Netscape's flags for those of a CA, unless basic constraints say otherwise.
    let has_netscape_type = verbatim
        .iter()
        .any(|extension| extension.oid == Oid::NETSCAPE_CERT_TYPE);
    let other_names = other_names(fields)?;
    if !other_names.is_empty() {
        alt_names.other_names.extend(other_names);
        verbatim.retain(|extension| extension.oid != Oid::SUBJECT_ALT_NAME);
    }
    // No role allows a malformed name. Vault checks the common name, or the field's, as if it were an alternative name too.
    let (mut subject, mut checked_names) = (csr.subject.to_subject(), alt_names.clone());
    if subject.common_name.is_empty() {
        subject.common_name = text(fields, &COMMON_NAME)?;
    }
    if !flag(fields, &EXCLUDE_CN)? {
        add_common_name(&mut checked_names, &subject.common_name)?;
    }
    let any_name = FoundRole::verbatim().role;
    check_names(
        &any_name,
        &TemplateValues::default(),
        &subject,
        &mut checked_names,
    )?;
    Ok(Content {
        subject: csr.subject.clone(),
        extensions: Extensions {
            key_usage: usages.key_usage,
            extended_key_usage: usages.extended,
            basic_constraints: (basic_constraints.is_some() || has_netscape_type).then(Default::default),
            alt_names,
            verbatim,
            ..Extensions::default()
        },
        signature_bits: bits(fields, &SIGNATURE_BITS)?,
        use_pss: flag(fields, &USE_PSS)?,
        enforce_rfc5280: false,
        warnings: Vec::new(),
    })
}

const UNREAD_NAMES: &str =
    "the CSR has alternative names that are not DNS names, IP or email addresses, URIs or UTF-8 other names";

/// Puts the names into Vault's order, without duplicates, and checks them.
fn check_names(
    role: &Role,
    values: &TemplateValues,
    subject: &Subject,
    names: &mut AltNames,
) -> Result<(), VaultError> {
    for list in [&mut names.dns_names, &mut names.email_addresses] {
        list.sort_unstable();
        list.dedup();
    }
    let lists = [
        &subject.user_ids,
        &names.dns_names,
        &names.email_addresses,
        &names.uris,
    ];
    let count =
        lists.map(Vec::len).iter().sum::<usize>() + names.ip_addresses.len() + names.other_names.len();
    if count > NAMES_MAX {
        return Err(invalid(format!(
            "a certificate cannot have more than {NAMES_MAX} names"
        )));
    }
    NameRules::new(role, values).check(subject, names)
}

fn subject(fields: &Fields, csr: Option<&CertificateRequest>, role: &Role) -> Result<Subject, VaultError> {
    let of_csr = csr.map(|csr| csr.subject.to_subject()).unwrap_or_default();
    let mut subject = Subject {
        common_name: text(fields, &COMMON_NAME)?,
        serial_number: text(fields, &SERIAL_NUMBER)?,
        user_ids: items(fields, &USER_IDS)?,
        ..role.subject.clone()
    };
    if role.use_csr_common_name && !of_csr.common_name.is_empty() {
        subject.common_name = of_csr.common_name;
    }
    if subject.serial_number.is_empty() && role.takes_serial_number_from_csr() {
        subject.serial_number = of_csr.serial_number;
    }
    if subject.user_ids.is_empty() {
        subject.user_ids = of_csr.user_ids;
    }
    if role.require_cn && subject.common_name.is_empty() {
        return Err(invalid(
            "the common_name field is required, or must be provided in a CSR with \"use_csr_common_name\" set to true, \
             unless \"require_cn\" is set to false",
        ));
    }
    Ok(subject)
}

/// The alternative names in the fields, except for `other_sans`.
fn alt_names(fields: &Fields) -> Result<AltNames, VaultError> {
    let mut names = AltNames {
        uris: items(fields, &URI_SANS)?,
        ..AltNames::default()
    };
    for name in items(fields, &ALT_NAMES)? {
        if !add_name(&mut names, &name)? {
            return Err(invalid(format!(
                "subject alternate name {} is not a valid DNS name and cannot be included as a SAN",
                quoted(&name)
            )));
        }
    }
    for text in items(fields, &IP_SANS)? {
        let malformed = |_| {
            invalid(format!(
                "the value \"{}\" is not a valid IP address",
                quoted(&text)
            ))
        };
        names
            .ip_addresses
            .push(text.parse::<IpAddr>().map_err(malformed)?.to_canonical());
    }
    Ok(names)
}

fn other_names(fields: &Fields) -> Result<Vec<OtherName>, VaultError> {
    let texts = items(fields, &OTHER_SANS)?;
    texts
        .iter()
        .map(|text| OtherName::parse(text).map_err(key_error))
        .collect()
}

/// A common name that is neither a host name nor an email address is left out.
fn add_common_name(names: &mut AltNames, common_name: &str) -> Result<(), VaultError> {
    if !common_name.is_empty() {
        add_name(names, common_name)?;
    }
    Ok(())
}

/// Returns whether the name is an email address or a host name, and so was added.
fn add_name(names: &mut AltNames, name: &str) -> Result<bool, VaultError> {
    if name.contains('@') {
        names.email_addresses.push(name.to_owned());
        return Ok(true);
    }
    let ascii = to_ascii(name)?;
    let is_added = is_hostname(&ascii);
    names.dns_names.extend(is_added.then_some(ascii));
    Ok(is_added)
}

/// The items of a list that are not empty. cert-manager sends every list as a string, which can be empty.
fn items(fields: &Fields, field: &Field) -> Result<Vec<String>, VaultError> {
    let mut items = List::parse(fields, field.name)?.unwrap_or_default();
    items.retain(|item| !item.is_empty());
    Ok(items)
}

/// Names what the certificate does not take from the request.
fn csr_warnings(fields: &Fields, csr: &CertificateRequest, role: &Role) -> Vec<String> {
    let mut warnings = Vec::new();
    let overridden = [
        (COMMON_NAME, "use_csr_common_name", role.use_csr_common_name),
        (ALT_NAMES, "use_csr_sans", role.use_csr_sans),
        (IP_SANS, "use_csr_sans", role.use_csr_sans),
        (URI_SANS, "use_csr_sans", role.use_csr_sans),
    ];
    for (field, setting, is_set) in overridden {
        if is_set && items(fields, &field).is_ok_and(|items| !items.is_empty()) {
            let name = field.name;
            warnings.push(format!(
                "the {name} field was provided but the role is set with \"{setting}\" set to true"
            ));
        }
    }
    if csr.extensions.basic_constraints.is_some() && !role.basic_constraints_valid_for_non_ca {
        warnings.push(
            "specified CSR contained a Basic Constraints extension that was ignored during issuance"
                .to_owned(),
        );
    }
    if csr.has_unread_alt_names && role.use_csr_sans {
        warnings.push(format!("{UNREAD_NAMES}; they were left out"));
    }
    warnings
}
