//! Issuers and keys: generating, importing, chaining and configuring them.

mod ca_fields;
mod hierarchy;
mod keys;

use super::{call, call_at, der, mount, new_csr, parse, text};
use conclave_testkit::vault::Vault;
use serde_json::{Value, json};
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension};

/// `base` with the members of `more`.
fn merged(base: &Value, more: Value) -> Value {
    let mut members = base.as_object().expect("an object").clone();
    members.extend(more.as_object().expect("an object").clone());
    members.into()
}

/// Generates a P-256 root whose common name is also its issuer's name.
async fn new_root(vault: &Vault, name: &str, settings: Value) -> Value {
    let body = json!({"common_name": name, "issuer_name": name, "key_type": "ec", "ttl": "1000h"});
    call(vault, "root/generate/internal", merged(&body, settings)).await
}

/// Has an issuer sign a new CA for 500 hours, and returns that certificate.
async fn sign_with(vault: &Vault, issuer: &str, settings: Value) -> Value {
    let body = json!({"csr": new_csr("Signed CA", &[]).0, "ttl": "500h"});
    let path = format!("issuer/{issuer}/sign-intermediate");
    call(vault, &path, merged(&body, settings)).await["certificate"].take()
}

/// Generates a root in a new mount, and returns its `certificate` and `private_key`.
async fn foreign_root(vault: &Vault, path: &str) -> Value {
    mount(vault, path).await;
    let body = json!({"common_name": format!("{path} CA"), "key_type": "ec"});
    call_at(vault, &format!("{path}/root/generate/exported"), body).await
}

fn joined(parts: &[&Value]) -> String {
    parts.iter().map(|part| text(part)).collect::<Vec<_>>().join("\n")
}

/// The subjects of a list of certificates.
fn subjects(certificates: &Value) -> Vec<String> {
    let subject = |pem: &Value| parse(&der(text(pem))).subject().to_string();
    certificates
        .as_array()
        .expect("a list")
        .iter()
        .map(subject)
        .collect()
}

/// What a certificate says, apart from its key and its times.
fn describe(pem: &Value) -> Value {
    let der = der(text(pem));
    let certificate = parse(&der);
    let extensions = certificate
        .iter_extensions()
        .map(|extension| extension.parsed_extension());
    let signed = json!({
        "subject": certificate.subject().to_string(),
        "issuer": certificate.issuer().to_string(),
        "algorithm": certificate.signature_algorithm.algorithm.to_id_string(),
    });
    merged(&describe_extensions(extensions), signed)
}

fn describe_extensions<'a>(extensions: impl Iterator<Item = &'a ParsedExtension<'a>>) -> Value {
    let mut view = json!({});
    for extension in extensions {
        match extension {
            ParsedExtension::SubjectAlternativeName(names) => {
                view["names"] = name_list(names.general_names.iter())
            }
            ParsedExtension::KeyUsage(usage) => view["key_usage"] = usage.to_string().into(),
            ParsedExtension::BasicConstraints(constraints) => {
                view["ca"] = json!([constraints.ca, constraints.path_len_constraint]);
            }
            ParsedExtension::SubjectKeyIdentifier(id) => view["key_id"] = json!(id.0),
            ParsedExtension::NameConstraints(constraints) => {
                for (name, subtrees) in [
                    ("permitted", &constraints.permitted_subtrees),
                    ("excluded", &constraints.excluded_subtrees),
                ] {
                    view[name] = name_list(subtrees.iter().flatten().map(|subtree| &subtree.base));
                }
            }
            ParsedExtension::AuthorityInfoAccess(access) => {
                view["access"] = name_list(access.accessdescs.iter().map(|item| &item.access_location));
            }
            ParsedExtension::CRLDistributionPoints(points) => {
                let names = points
                    .points
                    .iter()
                    .flat_map(|point| match &point.distribution_point {
                        Some(DistributionPointName::FullName(names)) => names.iter().collect(),
                        _ => Vec::new(),
                    });
                view["crls"] = name_list(names);
            }
            _ => {}
        }
    }
    view
}

/// The names as sorted texts.
fn name_list<'a>(names: impl Iterator<Item = &'a GeneralName<'a>>) -> Value {
    let to_text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => format!("dns:{name}"),
        GeneralName::RFC822Name(name) => format!("email:{name}"),
        GeneralName::URI(name) => format!("uri:{name}"),
        GeneralName::IPAddress(bytes) => format!("ip:{bytes:?}"),
        GeneralName::OtherName(oid, _) => format!("other:{oid}"),
        other => panic!("{other:?}"),
    };
    let mut texts: Vec<String> = names.map(to_text).collect();
    texts.sort();
    json!(texts)
}

/// A certificate's `notBefore` and `notAfter`, in Unix seconds.
fn validity(pem: &Value) -> (i64, i64) {
    let der = der(text(pem));
    let validity = parse(&der).validity().clone();
    (validity.not_before.timestamp(), validity.not_after.timestamp())
}
