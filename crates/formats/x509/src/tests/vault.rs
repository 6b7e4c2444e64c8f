//! Conclave writes the same bytes as Vault. Ed25519 is deterministic, so that includes the signatures.

use super::{ALGORITHM, VAULT_BUNDLE, ca_with_length, texts, vault_certificates};
use crate::{
    AltNames, BasicConstraints, Certificate, CertificateTemplate, Crl, CrlEntries, CrlTemplate, Extensions,
    IssuerUrls, KeyUsage, LATEST_TIME, NameConstraints, Oid, Policy, PrivateKeyFormat, Subject, Subtrees,
    private_key_pem, sort_extended_key_usages,
};

/// Takes only what is random or depends on the clock from `original`.
fn template_like(original: &Certificate, subject: &Subject, extensions: Extensions) -> CertificateTemplate {
    assert_eq!(
        original.extensions,
        Extensions {
            subject_key_id: Some(original.public_key.key_id()),
            ..extensions.clone()
        }
    );
    CertificateTemplate {
        serial_number: original.serial_number,
        subject: subject.to_name(),
        public_key: original.public_key.clone(),
        not_before: original.not_before,
        not_after: original.not_after,
        extensions,
    }
}

#[test]
fn a_root_and_its_key_equal_vaults() {
    let (root, _) = vault_certificates();
    let subject = Subject {
        common_name: "Test root".into(),
        serial_number: "7".into(),
        country: texts(&["DE"]),
        province: texts(&["Berlin"]),
        locality: texts(&["Berlin"]),
        street_address: texts(&["Main Street 1"]),
        postal_code: texts(&["10115"]),
        organization: texts(&["Bücher & Co"]),
        organizational_unit: texts(&["Operations", "Dev"]),
        user_ids: Vec::new(),
    };
    let extensions = Extensions {
        key_usage: KeyUsage::CERT_SIGN | KeyUsage::CRL_SIGN,
        basic_constraints: ca_with_length(Some(2)),
        name_constraints: NameConstraints {
            permitted: Subtrees {
                dns_domains: texts(&["example.com"]),
                ip_ranges: vec!["10.0.0.0/8".parse().unwrap()],
                email_addresses: texts(&["example.com"]),
                uri_domains: texts(&[".example.com"]),
            },
            excluded: Subtrees {
                dns_domains: texts(&["bad.example.com"]),
                ip_ranges: vec!["2001:db8::/32".parse().unwrap()],
                ..Subtrees::default()
            },
        },
        ..Extensions::default()
    };
    let template = template_like(&root.certificate, &subject, extensions);
    let certificate = template
        .prepare_self_signed(ALGORITHM)
        .unwrap()
        .sign(&root.key)
        .unwrap();
    assert_eq!(certificate, root.certificate);
    assert_eq!(certificate.not_after, LATEST_TIME);
    assert!(certificate.is_self_signed());
    assert_eq!(
        certificate.subject.to_string(),
        "SERIALNUMBER=7,CN=Test root,OU=Dev+OU=Operations,O=Bücher & Co,POSTALCODE=10115,STREET=Main Street 1,L=Berlin,\
         ST=Berlin,C=DE"
    );
    let key = private_key_pem(&root.key, PrivateKeyFormat::Traditional).unwrap();
    assert!(VAULT_BUNDLE.contains(&format!("{}\n{}\n", certificate.to_pem(), key.as_str())));
}

#[test]
fn a_leaf_equals_vaults() {
    let (root, leaf) = vault_certificates();
    let subject = Subject {
        common_name: "*.example.com".into(),
        user_ids: texts(&["u2", "u1"]),
        ..Subject::default()
    };
    let names = "timestamping IPSECUser NetscapeServerGatedCrypto MicrosoftServerGatedCrypto ClientAuth CodeSigning ServerAuth";
    let mut usages = vec![Oid::parse("1.3.6.1.4.1.128.16384").unwrap(), Oid::SERVER_AUTH];
    usages.extend(
        names
            .split(' ')
            .map(|name| Oid::extended_key_usage(name).unwrap()),
    );
    sort_extended_key_usages(&mut usages);
    let extensions = Extensions {
        key_usage: KeyUsage::parse("digitalsignature").unwrap() | KeyUsage::DECIPHER_ONLY,
        extended_key_usage: usages,
        basic_constraints: Some(BasicConstraints::default()),
        alt_names: AltNames {
            dns_names: texts(&["*.example.com"]),
            email_addresses: texts(&["a@example.com"]),
            ip_addresses: vec!["10.1.2.3".parse().unwrap()],
            uris: texts(&["spiffe://a.example.com/b"]),
            other_names: Vec::new(),
        },
        policies: vec![Policy {
            oid: Oid::parse("1.2.3.4").unwrap(),
            cps: None,
            notice: None,
        }],
        urls: IssuerUrls {
            issuing_certificates: texts(&["http://ca.example.com/ca"]),
            crl_distribution_points: texts(&["http://ca.example.com/crl"]),
            delta_crl_distribution_points: texts(&["http://ca.example.com/crl/delta"]),
            ocsp_servers: texts(&["http://ca.example.com/ocsp"]),
        },
        ..Extensions::default()
    };
    assert_eq!(root.sign(&template_like(&leaf, &subject, extensions)), leaf);
    assert_eq!(leaf.subject.to_subject(), subject);
    assert_eq!(
        leaf.names(),
        [
            "*.example.com",
            "a@example.com",
            "10.1.2.3",
            "spiffe://a.example.com/b"
        ]
    );
    assert!(leaf.is_signed_by(&root.certificate) && !leaf.is_self_signed());
}

#[test]
fn a_crl_equals_vaults() {
    let (root, leaf) = vault_certificates();
    let crl = Crl::from_text(VAULT_BUNDLE).unwrap();
    assert!(crl.is_signed_by(&root.certificate));
    let mut entries = CrlEntries::default();
    entries
        .push(&leaf.serial_number, crl.entries[0].revoked_at)
        .unwrap();
    let template = CrlTemplate {
        number: 3,
        this_update: crl.this_update,
        next_update: crl.this_update + 72 * 3600,
        ..CrlTemplate::default()
    };
    let der = template
        .prepare(&root.certificate, ALGORITHM, &entries)
        .unwrap()
        .sign(&root.key)
        .unwrap();
    assert_eq!(Crl::from_der(&der), Ok(crl));
}
