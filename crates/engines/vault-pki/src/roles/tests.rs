//! The rules of roles, as tables. Settings are written as in a request.

use super::{NameRules, Role, RoleSettings, profile::possible_usages, settings::SETTINGS};
use conclave_vault::{errors::VaultError, fields::Fields, identity::TemplateValues};
use conclave_x509::{AltNames, KeyKind, KeyUsage, OtherName, Subject};
use serde_json::Value;

/// A role for two domains, with `NAME=VALUE` and `FLAG` separated by spaces.
fn role(words: &str) -> Result<Role, VaultError> {
    let words = ["allowed_domains=a.test,web-*.b.test"]
        .into_iter()
        .chain(words.split_whitespace());
    let body = Value::from_iter(words.map(|word| word.split_once('=').unwrap_or((word, "true"))));
    let mut settings = RoleSettings::default();
    SETTINGS.update(&mut settings, &Fields::read(body.to_string().as_bytes())?)?;
    Role::new(settings)
}

fn allows(role: &Role, kind: &str, name: &str) -> bool {
    let (mut subject, mut names) = (Subject::default(), AltNames::default());
    match kind {
        "cn" => subject.common_name = name.into(),
        "serial" => subject.serial_number = name.into(),
        "uid" => subject.user_ids.push(name.into()),
        "dns" => names.dns_names.push(name.into()),
        "email" => names.email_addresses.push(name.into()),
        "ip" => names.ip_addresses.push(name.parse().unwrap()),
        "uri" => names.uris.push(name.into()),
        _ => names.other_names.push(OtherName::parse(name).unwrap()),
    }
    NameRules::new(role, &TemplateValues::default())
        .check(&subject, &names)
        .is_ok()
}

/// Settings, kinds of name, allowed names and denied names.
const NAMES: &str = "\
    | cn dns | localhost localdomain | a.test x.a.test x.localhost
    allow_localhost=false | cn dns | | localhost
    allow_bare_domains | cn dns | a.test A.TEST | x.a.test *.a.test a.test.evil a.test.
    allow_bare_domains | cn email | u@a.test | a.test@evil u@x.a.test @a.test
    allow_subdomains | cn dns | x.y.a.test *.a.test x*.a.test x.localhost | a.test xa.test x.*.a.test x_y.a.test
    allow_subdomains | dns | | evil@x.a.test
    allow_subdomains | email | u@x.a.test | x.a.test u@*.a.test
    allow_subdomains allow_wildcard_certificates=false | cn dns | x.a.test | *.a.test x*.a.test
    allow_subdomains enforce_hostnames=false | cn dns | x_y.a.test | evil\0.a.test
    allow_glob_domains | cn dns | web-1.b.test WEB-1.x.b.test | db-1.b.test a.test
    allow_any_name | cn dns | other *.other | -x.test *.*.test u@v@w
    allow_any_name cn_validations=email | cn | u@other | other
    allow_any_name cn_validations=hostname | cn | other | u@other
    cn_validations=disabled | cn | any_thing | a\0b
    cn_validations=disabled | dns | | other
    allow_subdomains allowed_domains_template allowed_domains={{identity.entity.name}}.test | dns | | x.test x..test
    | ip | 10.0.0.1 ::1 |
    allow_any_name allow_ip_sans=false | ip | | 10.0.0.1
    allow_any_name | uri serial uid | | x
    allowed_uri_sans=spiffe://a/* | uri | spiffe://a/x/y | spiffe://ab/x spiffe://a/%z
    allowed_serial_numbers=n-* | serial | n-1 | m-1 n-\0
    allowed_user_ids=ada,ci-* | uid | ADA ci-1 | bob
    allow_any_name | other | | 1.2.3;UTF8:x
    allowed_other_sans=1.2.3;UTF8:*@a | other | 1.2.3;UTF8:u@a | 1.2.4;UTF8:u@a 1.2.3;UTF8:u@b
    allowed_other_sans=* | other | 1.2.4;UTF8:x | 1.2.4;UTF8:\0";

#[test]
fn each_setting_allows_only_its_names() {
    for row in NAMES.lines() {
        let cells = Vec::from_iter(row.split('|'));
        let role = role(cells[0]).expect(row);
        for kind in cells[1].split_whitespace() {
            for (names, is_allowed) in [(cells[2], true), (cells[3], false)] {
                for name in names.split_whitespace() {
                    assert_eq!(
                        allows(&role, kind, name),
                        is_allowed,
                        "{kind} {name:?} in {row:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn contradictory_and_misspelled_settings_are_rejected() {
    for (valid, invalid) in [
        ("ttl=1h max_ttl=1h", "ttl=2h max_ttl=1h"),
        ("key_type=ec key_bits=384", "key_type=rsa key_bits=384"),
        ("key_usage=digitalsignature", "key_usage=Signature"),
        ("cn_validations=disabled", "cn_validations=disabled,email"),
        ("policy_identifiers=1.2,1.3", "policy_identifiers=1.2,1.2"),
        ("expiry_warning=1h", "expiry_warning=1h no_store"),
    ] {
        assert!(role(valid).is_ok() && role(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn key_usages_follow_the_type_of_key() {
    for (settings, key_kind, expected) in [
        ("", KeyKind::Rsa, Some("DigitalSignature KeyEncipherment")),
        ("", KeyKind::Ec, Some("DigitalSignature KeyAgreement")),
        ("", KeyKind::Ed25519, Some("DigitalSignature")),
        ("key_usage=KeyEncipherment", KeyKind::Ec, None),
        ("key_usage=", KeyKind::Ec, Some("")),
    ] {
        let usages = possible_usages(role(settings).unwrap().usages.key_usage, Some(key_kind));
        let names = usages.map(KeyUsage::names).map(|names| names.join(" "));
        assert_eq!(names.as_deref(), expected, "{settings} {key_kind}");
    }
}
