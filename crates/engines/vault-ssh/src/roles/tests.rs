//! The rules of roles, as tables. A row has a role's settings, a request, and the expected value or a part of the error.

use super::{Requester, Role, Terms};
use crate::format::{KeyAlgorithm, KeyShape};
use conclave_vault::{errors::VaultError, fields::Fields, tokens::MountTtls};
use serde_json::{Value, json};
use std::time::Duration;

const ED25519: KeyShape = KeyShape {
    algorithm: KeyAlgorithm::Ed25519,
    bits: 0,
};
const NOT_ALLOWED: Result<&str, &str> = Err("not a valid value");

/// Decides for a token without an entity, in a mount with a TTL of 100 s and a maximum of 200 s.
fn decide(settings: &Value, request: &Value, key: KeyShape) -> Result<Terms, VaultError> {
    let fields = |value: &Value| Fields::read(value.to_string().as_bytes()).unwrap();
    let mut role = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ada", "default_user": "ada"});
    for (name, value) in settings.as_object().unwrap() {
        role[name] = value.clone();
    }
    let requester = Requester {
        role_name: "r",
        display_name: "d",
        template_values: None,
    };
    let ttls = MountTtls {
        default: Duration::from_secs(100),
        max: Duration::from_secs(200),
    };
    Terms::decide(
        &Role::from_fields(&fields(&role))?,
        &fields(request),
        key,
        &requester,
        ttls,
    )
}

#[track_caller]
fn check(settings: Value, request: Value, pick: fn(Terms) -> String, expected: Result<&str, &str>) {
    let result = decide(&settings, &request, ED25519)
        .map(pick)
        .map_err(|error| error.message());
    let is_expected = match (&result, expected) {
        (Ok(value), Ok(expected)) => value == expected,
        (Err(message), Err(part)) => message.contains(part),
        _ => false,
    };
    assert!(is_expected, "{settings} {request}: {result:?}");
}

fn principals(terms: Terms) -> String {
    terms.principals.join(",")
}

/// The map for `a=1 b=2`.
fn options(text: &str) -> Value {
    text.split(' ').filter_map(|pair| pair.split_once('=')).collect()
}

fn option_text(terms: Terms) -> String {
    let pairs = terms.critical_options.into_iter().chain(terms.extensions);
    Vec::from_iter(pairs.map(|(name, value)| format!("{name}={value}"))).join(" ")
}

#[test]
fn users() {
    const NAME: &str = "{{identity.entity.name}}";
    for (allowed, default, requested, expected) in [
        ("ada, bob", "bob,ada", "", Ok("ada,bob")),
        ("ada,bob", "ada", "bob, bob,", Ok("bob")),
        ("*", "", "root", Ok("root")),
        ("ada,*", "", "root", NOT_ALLOWED),
        ("a*", "", "ada", NOT_ALLOWED),
        ("ada", "", "Ada", NOT_ALLOWED),
        ("ada", "root", "", NOT_ALLOWED),
        ("", "", "ada", NOT_ALLOWED),
        (NAME, "", NAME, NOT_ALLOWED),
        ("*", NAME, "", Err("has no entity")),
        ("*", "", " , ", Err("empty valid principals")),
        ("*", "", "a\nb", Err("control character")),
    ] {
        let settings = json!({
            "allowed_users": allowed, "default_user": default, "allowed_users_template": true, "default_user_template": true,
        });
        check(
            settings,
            json!({ "valid_principals": requested }),
            principals,
            expected,
        );
    }
}

#[test]
fn hosts() {
    for (flag, name, expected) in [
        ("allow_bare_domains", "a.test", Ok("a.test")),
        ("allow_bare_domains", "b.a.test", NOT_ALLOWED),
        ("allow_subdomains", "c.b.a.test", Ok("c.b.a.test")),
        ("allow_subdomains", "a.test", NOT_ALLOWED),
        ("allow_subdomains", "ba.test", NOT_ALLOWED),
        ("allow_subdomains", "b.a.test.org", NOT_ALLOWED),
        ("allow_subdomains", "ada", NOT_ALLOWED),
        ("allow_subdomains", "", Err("empty valid principals")),
        ("allow_empty_principals", "", Ok("")),
    ] {
        let settings = json!({"allow_host_certificates": true, "allowed_domains": "a.test", flag: true});
        check(
            settings,
            json!({"cert_type": "host", "valid_principals": name}),
            principals,
            expected,
        );
    }
}

#[test]
fn validity() {
    for (ttl, max_ttl, requested, expected) in [
        (0, 0, 0, Ok("100")),
        (0, 50, 0, Ok("50")),
        (10, 50, 0, Ok("10")),
        (10, 50, 50, Ok("50")),
        (10, 50, 51, Err("maximum allowed 50")),
        (300, 0, 0, Ok("200")),
        (0, 0, 201, Err("maximum allowed 200")),
        (60, 50, 0, Err("larger than max_ttl")),
    ] {
        let settings = json!({"ttl": ttl, "max_ttl": max_ttl});
        check(
            settings,
            json!({ "ttl": requested }),
            |terms| terms.ttl_s.to_string(),
            expected,
        );
    }
}

#[test]
fn critical_options_and_extensions() {
    for (field, allowed, requested, expected) in [
        ("critical_options", "", "", Ok("a=1")),
        ("critical_options", "", "b=2", Ok("a=1 b=2")),
        ("critical_options", "", "a=2", Err("the role fixes")),
        ("critical_options", "a", "a=2", Ok("a=2")),
        ("critical_options", "a", "b=2", Err("not on allowed list")),
        ("critical_options", "a,b", "b=2", Ok("b=2")),
        ("extensions", "", "", Ok("a=1")),
        ("extensions", "", "b=2", Err("not on allowed list")),
        ("extensions", "b", "b=2", Ok("b=2")),
        ("extensions", "*", "c=3", Ok("c=3")),
    ] {
        let settings = json!({format!("default_{field}"): {"a": "1"}, format!("allowed_{field}"): allowed});
        check(
            settings,
            json!({ field: options(requested) }),
            option_text,
            expected,
        );
    }
}

#[test]
fn keys() {
    use KeyAlgorithm::{Ed25519, FidoEd25519, P256, Rsa};
    for (name, size, algorithm, bits, is_allowed) in [
        ("rsa", 3072, Rsa, 3072, true),
        ("rsa", 3072, Rsa, 4096, false),
        ("rsa", 0, Ed25519, 0, false),
        ("ec", 384, P256, 256, false),
        (P256.name(), 0, P256, 256, true),
        ("ed25519", 0, FidoEd25519, 0, true),
        (FidoEd25519.name(), 0, Ed25519, 0, false),
    ] {
        let settings = json!({"allowed_user_key_lengths": { name: size }});
        let error = decide(&settings, &json!({}), KeyShape { algorithm, bits }).err();
        assert_eq!(error.is_none(), is_allowed, "{settings}");
        assert!(error.is_none_or(|error| error.message().contains("is not allowed")));
    }
}
