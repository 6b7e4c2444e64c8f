//! The check of a new certificate against its issuers.

use super::{ALGORITHM, Ca, assert_rejected, ca_with_length, texts, vault_certificates};
use crate::{
    AltNames, CertificateTemplate, Extension, Name, Oid, OtherName, Policy, Result, Subject,
    changed_restrictions, der, oid,
};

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

fn in_organization(organization: &str) -> Name {
    Subject {
        organization: texts(&[organization]),
        ..Subject::default()
    }
    .to_name()
}

#[test]
fn critical_constraints_on_subjects_and_principals_are_enforced() {
    let principal = |name: &str| OtherName::parse(&format!("1.3.6.1.4.1.311.20.2.3;UTF8:{name}")).unwrap();
    let directory = |name: Name| der::sequence(&[&der::encode(der::constructed(4), &[name.as_der()])]);
    // A list of one name has the encoding of a subtree.
    let domain = AltNames {
        other_names: vec![principal("@a.test")],
        ..AltNames::default()
    };
    let value = der::sequence(&[
        &der::encode(
            der::constructed(0),
            &[&directory(in_organization("A Corp")), &domain.to_der().unwrap()],
        ),
        &der::encode(
            der::constructed(1),
            &[&directory(in_organization("A Corp").child("admin"))],
        ),
    ]);
    let [root, lenient] = [true, false].map(|is_critical| {
        let extension = Extension::new(oid::NAME_CONSTRAINTS, is_critical, value.clone());
        Ca::new("Root", None, |extensions| extensions.verbatim.push(extension))
    });
    for (organization, common_name, user, is_allowed) in [
        ("A Corp", "x", "u@a.test", true),
        ("a  CORP", "x", "u@A.test", true),
        ("", "", "u@a.test", true),
        ("", "x", "u@a.test", false),
        ("A Corps", "x", "u@a.test", false),
        ("A Corp", "Admin", "u@a.test", false),
        ("A Corp", "x", "u@ba.test", false),
    ] {
        let mut template = root.leaf("");
        template.subject = in_organization(organization).child(common_name);
        template.extensions.alt_names.other_names.push(principal(user));
        assert_eq!(
            check(&template, &[&root]).is_ok(),
            is_allowed,
            "{} {user}",
            template.subject
        );
        assert_eq!(check(&template, &[&lenient]), Ok(()));
    }
    assert!(lenient.certificate.limitations()[0].contains("O=A Corp"));
    let (root, lenient) = ([root.certificate], [lenient.certificate]);
    assert_eq!(changed_restrictions(&root, &lenient).len(), 1);
    assert_eq!(changed_restrictions(&lenient, &root).len(), 0);
}

#[test]
fn a_required_policy_must_be_one_of_the_issuers() {
    let policy = |text| Policy {
        oid: Oid::parse(text).unwrap(),
        cps: None,
        notice: None,
    };
    let root = Ca::new("Root", None, |_| {});
    for (distance, leaf_policy, is_allowed) in [
        (0, Some("1.2.3"), true),
        (0, Some("1.2.4"), false),
        (1, None, false),
        (2, None, true),
    ] {
        let ca = Ca::new("CA", Some(&root), |extensions| {
            extensions.policies.push(policy("1.2.3"));
            extensions.verbatim.push(Extension::new(
                oid::POLICY_CONSTRAINTS,
                true,
                vec![0x30, 3, 0x80, 1, distance],
            ));
        });
        let mut template = ca.leaf("a");
        template.extensions.policies.extend(leaf_policy.map(policy));
        assert_eq!(
            check(&template, &[&ca, &root]).is_ok(),
            is_allowed,
            "{distance} {leaf_policy:?}"
        );
    }
}
