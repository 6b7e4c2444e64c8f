//! The check of a new certificate against its issuers.

use super::{ALGORITHM, Ca, assert_rejected, ca_with_length, texts, vault_certificates};
use crate::{AltNames, CertificateTemplate, Extension, Oid, Result};

fn check(template: &CertificateTemplate, chain: &[&Ca]) -> Result<()> {
    let chain: Vec<_> = chain.iter().map(|ca| &ca.certificate).collect();
    template.prepare(chain[0], ALGORITHM)?.check_constraints(&chain)
}

fn alt_name(name: &str) -> AltNames {
    let mut names = AltNames::default();
    match name.parse() {
        Ok(address) => names.ip_addresses.push(address),
        Err(_) if name.contains(':') => names.uris.push(name.into()),
        Err(_) if name.contains('@') => names.email_addresses.push(name.into()),
        Err(_) => names.dns_names.push(name.into()),
    }
    names
}

#[test]
fn a_roots_name_constraints_apply_below_its_intermediate() {
    let (root, _) = vault_certificates();
    let intermediate = Ca::new("Intermediate", Some(&root), |_| {});
    let result = |name: &str| {
        let mut template = intermediate.leaf("other.org");
        template.extensions.alt_names = alt_name(name);
        check(&template, &[&intermediate, &root])
    };
    for name in [
        "example.com",
        "A.Example.COM",
        "*.example.com",
        "a@sub.example.com",
        "10.9.9.9",
        "https://u@a.example.com:1/x",
    ] {
        assert_eq!(result(name), Ok(()), "{name}");
    }
    for (name, reason) in [
        ("notexample.com", "not permitted"),
        ("x.BAD.example.com", "excluded"),
        ("bad.example.com.", "cannot parse"),
        ("example.com@other.org", "not permitted"),
        ("11.0.0.1", "not permitted"),
        ("2001:db8::1", "excluded"),
        ("https://example.com", "not permitted"),
        ("https://a.example.com@other.org", "not permitted"),
        ("https://other.org#@a.example.com", "not permitted"),
        (r"https://other.org\@a.example.com", "no host name"),
        ("https://10.0.0.1", "no host name"),
        ("urn:a.example.com", "no host name"),
    ] {
        assert_rejected(result(name), reason);
    }
    assert_rejected(check(&root.leaf("other.org"), &[&root]), "needs a SAN extension");
    assert_eq!(check(&root.leaf("Jane Doe"), &[&root]), Ok(()));
}

#[test]
fn path_lengths_are_enforced() {
    let root = Ca::new("Root", None, |extensions| {
        extensions.basic_constraints = ca_with_length(Some(1))
    });
    let first = Ca::new("First", Some(&root), |extensions| {
        extensions.basic_constraints = ca_with_length(Some(0))
    });
    let second = Ca::new("Second", Some(&first), |_| {});
    assert_eq!(check(&first.leaf("a"), &[&first, &root]), Ok(()));
    assert_rejected(
        check(&second.leaf("a"), &[&second, &first, &root]),
        "too many intermediates",
    );
    let new_ca = |issuer: &Ca, length| {
        let mut template = issuer.leaf("New");
        template.extensions.basic_constraints = ca_with_length(length);
        check(&template, &[issuer])
    };
    assert_eq!(new_ca(&root, Some(0)), Ok(()));
    assert_rejected(new_ca(&root, Some(1)), "from 0 to 0");
    assert_rejected(new_ca(&root, None), "from 0 to 0");
    assert_rejected(new_ca(&first, Some(0)), "max path length of zero");
}

#[test]
fn an_unknown_critical_extension_is_refused_in_the_certificate_and_its_issuer() {
    let unknown = Extension {
        oid: Oid::parse("1.2.3.4").unwrap(),
        is_critical: true,
        value: vec![5, 0],
    };
    let root = Ca::new("Root", None, |_| {});
    let mut template = root.leaf("a");
    template.extensions.verbatim.push(unknown.clone());
    assert_rejected(check(&template, &[&root]), "critical extension (1.2.3.4)");
    let root = Ca::new("Root", None, |extensions| extensions.verbatim.push(unknown));
    assert_rejected(check(&root.leaf("a"), &[&root]), "critical extension (1.2.3.4)");
}

#[test]
fn comparisons_have_a_limit() {
    let domains = texts(&["a.b"; 600]);
    let root = Ca::new("Root", None, |extensions| {
        extensions
            .name_constraints
            .permitted
            .dns_domains
            .clone_from(&domains)
    });
    let mut template = root.leaf("a");
    template.extensions.alt_names.dns_names = domains;
    assert_rejected(check(&template, &[&root]), "comparisons");
}
