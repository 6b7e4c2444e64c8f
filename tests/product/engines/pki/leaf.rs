//! Builds CSRs from JSON, and describes certificates in JSON, with libraries that Conclave's engine does not use.

use rcgen::{CertificateParams, CustomExtension, DistinguishedName, DnType, KeyPair, SanType};
use serde_json::{Map, Value, json};
use std::net::IpAddr;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{ExtendedKeyUsage, GeneralName, ParsedExtension},
};

/// The OID of the other names in CSRs.
const OTHER_NAME: [u64; 4] = [1, 2, 3, 4];

/// A CSR in PEM. `content` can have `cn`, `o`, `serial` and `uid`; the lists `dns`, `email`, `ip`, `uri` and `other`; and a list
/// of `extensions` by the names below.
pub(crate) fn csr(content: &Value, key: &KeyPair) -> String {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    for (name, attribute) in [
        ("o", DnType::OrganizationName),
        ("cn", DnType::CommonName),
        ("serial", DnType::CustomDnType(vec![2, 5, 4, 5])),
        (
            "uid",
            DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 1]),
        ),
    ] {
        if let Some(value) = content[name].as_str() {
            parameters.distinguished_name.push(attribute, value);
        }
    }
    let list = |name: &str| {
        content[name]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
    };
    let names = &mut parameters.subject_alt_names;
    names.extend(list("dns").map(|name| SanType::DnsName(name.try_into().expect("ASCII"))));
    names.extend(list("email").map(|name| SanType::Rfc822Name(name.try_into().expect("ASCII"))));
    names.extend(list("ip").map(|name| SanType::IpAddress(name.parse().expect("an address"))));
    names.extend(list("uri").map(|name| SanType::URI(name.try_into().expect("ASCII"))));
    names.extend(list("other").map(|name| SanType::OtherName((OTHER_NAME.to_vec(), name.into()))));
    parameters.custom_extensions = list("extensions").map(extension).collect();
    let request = parameters.serialize_request(key).expect("a request");
    request.pem().expect("PEM")
}

fn extension(name: &str) -> CustomExtension {
    let (oid, value): (&[u64], &[u8]) = match name {
        "ca" => (&[2, 5, 29, 19], b"\x30\x03\x01\x01\xff"),
        "no ca" => (&[2, 5, 29, 19], b"\x30\x00"),
        "digital signature" => (&[2, 5, 29, 15], b"\x03\x02\x07\x80"),
        "cert sign" => (&[2, 5, 29, 15], b"\x03\x02\x02\x04"),
        "code signing" => (
            &[2, 5, 29, 37],
            b"\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x03",
        ),
        "netscape ca" => (&[2, 16, 840, 1, 113_730, 1, 1], b"\x03\x02\x02\x04"),
        "registered id" => (&[2, 5, 29, 17], b"\x30\x04\x88\x02\x2a\x03"),
        "private" | "critical" => (&[1, 2, 9], b"\x05\x00"),
        _ => panic!("unknown extension {name}"),
    };
    let mut extension = CustomExtension::from_oid_content(oid, value.to_vec());
    extension.set_criticality(name == "critical");
    extension
}

/// Everything that a certificate grants. Lists are sorted, and other extensions are in `extensions` by OID.
pub(crate) fn describe(certificate: &X509Certificate<'_>) -> Value {
    let validity = certificate.validity();
    let mut view = json!({
        "subject": certificate.subject().to_string(),
        "issuer": certificate.issuer().to_string(),
        "not_before": validity.not_before.timestamp(),
        "not_after": validity.not_after.timestamp(),
        "signature": certificate.signature_algorithm.algorithm.to_id_string(),
        "key_bytes": certificate.public_key().subject_public_key.data.len(),
        "names": [],
    });
    let mut others = Map::new();
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectAlternativeName(names) => {
                view["names"] = sorted(names.general_names.iter().map(name_text).collect());
            }
            ParsedExtension::KeyUsage(usage) => view["key_usage"] = usage.to_string().into(),
            ParsedExtension::ExtendedKeyUsage(usages) => view["extended"] = sorted(usage_names(usages)),
            ParsedExtension::BasicConstraints(constraints) => view["is_ca"] = constraints.ca.into(),
            ParsedExtension::SubjectKeyIdentifier(_) | ParsedExtension::AuthorityKeyIdentifier(_) => {}
            _ => {
                let value = json!([extension.critical, extension.value.escape_ascii().to_string()]);
                others.insert(extension.oid.to_id_string(), value);
            }
        }
    }
    view["extensions"] = others.into();
    view
}

fn sorted(mut texts: Vec<String>) -> Value {
    texts.sort();
    texts.into()
}

fn name_text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(name) => format!("dns:{name}"),
        GeneralName::RFC822Name(name) => format!("email:{name}"),
        GeneralName::URI(name) => format!("uri:{name}"),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            format!("ip:{}", address.expect("an address"))
        }
        // The value follows two headers of two bytes.
        GeneralName::OtherName(oid, value) => {
            format!("other:{}:{}", oid.to_id_string(), value[4..].escape_ascii())
        }
        other => format!("{other:?}"),
    }
}

fn usage_names(usages: &ExtendedKeyUsage<'_>) -> Vec<String> {
    let named = [
        (usages.any, "any"),
        (usages.server_auth, "server"),
        (usages.client_auth, "client"),
        (usages.code_signing, "code"),
        (usages.email_protection, "email"),
        (usages.time_stamping, "time"),
        (usages.ocsp_signing, "ocsp"),
    ];
    let names = named.into_iter().filter(|(is_set, _)| *is_set);
    let names = names.map(|(_, name)| name.to_owned());
    names
        .chain(usages.other.iter().map(|oid| oid.to_id_string()))
        .collect()
}
