//! Fuzzes the policy parser with arbitrary text.

use super::{Acl, GrantedPolicy, Identity, Policy, PolicyError, TemplateOptions};
use conclave_fuzz::{explore, in_bounded_memory};
use conclave_types::name::NamespacePath;

/// `NAME` in an input is replaced by `HIDDEN`, which can appear in an error only if the error quotes the
/// text.
const NAME: &str = "NAME";
const HIDDEN: &str = "zq-hidden-zq";

#[test]
fn policies() {
    let seeds = [
        super::DEFAULT,
        r#"path "a/+/b*" { capabilities = ["read", "list"] allowed_parameters = { "NAME" = ["a*", 1, [true]] } }"#,
        r#"path "secret/{{identity.entity.name}}" { policy = "sudo" min_wrapping_ttl = "1m" max_wrapping_ttl = 0x10f }"#,
        "path <<-A\n  a\n  A\n{ comment = \"\\x41${\"}\" /* */ expiration = \"2030-01-01T00:00:00Z\" } # NAME",
        r#"{"path": {"a": {"capabilities": ["deny"], "NAME": null}}}"#,
        r#"path "a/" { capabilities = ["list"] pagination_limit = 9 list_scan_response_keys_filter_path = "b/{{ .key | replace `a` `b` }}" }"#,
        "path “a” { policy = 'NAME' }",
    ];
    explore!("policies", seeds, |input: &[u8]| {
        let Ok(text) = std::str::from_utf8(input) else {
            return;
        };
        let text = text.replace(NAME, HIDDEN);
        match in_bounded_memory(text.len(), || Policy::parse(&text)) {
            Ok(policy) => {
                let saved = text.trim_start_matches('\u{feff}').replace('\n', "\r\n");
                let saved = format!("\u{feff}{saved}");
                assert!(Policy::parse(&saved).is_ok());
                let granted = GrantedPolicy {
                    policy: &policy,
                    namespace: &NamespacePath::root(),
                    filling: TemplateOptions::default(),
                };
                let acl = Acl::from_policies([granted], &Identity::default(), 0);
                for path in ["a/b/b", "a/", &text] {
                    assert!(!acl.capabilities(granted.namespace, path).is_empty());
                }
            }
            Err(PolicyError::At { line, column, reason }) => {
                let text = super::normalize_text(&text);
                let place = text.split('\n').nth(line - 1).expect("the reported line exists");
                assert!((1..=place.chars().count() + 1).contains(&column));
                assert!(!reason.contains(HIDDEN), "{reason}");
            }
            Err(PolicyError::TooLong { .. }) => panic!("the input is below the length limit"),
        }
    });
}
