//! Parses and evaluates Vault's ACL policies. It uses no clock, storage or network.
//!
//! | module | purpose |
//! |---|---|
//! | `error` | parse errors and their positions |
//! | `lexer`, `parser` | HCL version 1 or JSON, parsed into the same tree |
//! | `rules` | validates the tree and converts it to path rules |
//! | `request` | a request to evaluate, and the result |
//! | `permissions` | the merged rules for one path, and their constraints |
//! | `parameters` | a request's parameters |
//! | `values` | allowed and denied values, matched as the handler will read them |
//! | `field_types` | the types of request fields, and how their values are read |
//! | `keys_filter` | filters the keys of a list |
//! | `identity` | templated paths |
//! | `case_folding` | case-insensitive names in paths |
//! | `pattern` | path patterns and their priority |
//! | `acl` | merges a token's policies and evaluates requests |
//! | `name_ranges` | the names in a directory that the same rules decide |
//! | `kv_warnings` | the rules that have no effect on a KV v2 mount |
//! | `outline` | a summary of a policy's rules, for imports |
//! | `difference` | the paths on which two ACLs decide differently, for imports |
//! | `scopes` | the sets of paths that ACLs treat alike, for effective access |
//! | `path_set` | the paths that two patterns both match |
//! | `built_in` | the built-in policies |
//!
//! The references are OpenBao 2.6.2 and Vault 2.0. The syntax of either is accepted, and the stricter
//! decision applies. Differences are in `docs/api/vault-differences.md`.
//!
//! May depend on `conclave-types` only. The CLI uses it to import policies.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod acl;
mod built_in;
mod case_folding;
mod difference;
mod error;
pub mod field_types;
#[cfg(test)]
mod fuzz;
mod identity;
mod keys_filter;
mod kv_warnings;
mod lexer;
mod name_ranges;
mod named_directories;
mod outline;
mod parameters;
mod parser;
mod path_set;
mod pattern;
mod permissions;
mod request;
mod rules;
mod scopes;
mod second_spellings;
mod values;

pub use acl::{Acl, GrantedPolicy};
pub use built_in::{DEFAULT, RESPONSE_WRAPPING};
pub use difference::{AclDifference, ListMatching};
pub use error::{PolicyError, SyntaxError};
pub use identity::{Alias, Entity, Group, Identity, TemplateOptions, is_template};
pub use keys_filter::KeysFilter;
pub use kv_warnings::{PolicyWarning, kv_warnings, rules_outside};
pub use name_ranges::NameRanges;
pub use named_directories::NamedDirectories;
pub use outline::RuleOutline;
pub use parameters::{Parameters, TypedBody};
pub use request::{AllowedRequest, Operation, Request};
pub use scopes::PathScope;
pub use second_spellings::SECOND_SPELLINGS;
pub use {
    lexer::Number,
    parser::{Field, Node, Value},
    rules::objects,
};

use rules::PathRule;
use std::borrow::Cow;

/// A parsed policy.
pub struct Policy {
    rules: Vec<PathRule>,
}

const TEXT_BYTES_MAX: usize = 1024 * 1024;

impl Policy {
    /// Parses a policy. It may have a byte order mark, and LF, CRLF or CR line endings.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        parse_with(text, rules::parse_rules).map(|rules| Self { rules })
    }

    /// Adapts the rules' expiry dates to a clock that is this far ahead of the date.
    pub fn with_time_offset(mut self, offset_ms: u64) -> Self {
        for rule in &mut self.rules {
            rule.until_ms = rule.until_ms.map(|until_ms| until_ms.saturating_add(offset_ms));
        }
        self
    }

    /// The number of `path` blocks.
    pub fn rule_count(&self) -> usize {
        self.rules.len()
    }

    /// Whether any path has an identity template.
    pub fn is_templated(&self) -> bool {
        self.rules.iter().any(|rule| rule.path.is_templated())
    }

    /// Whether it has `subscribe`, `subscribe_event_types` or `recover`. Nodes before state machine version 9 cannot parse these.
    pub fn has_unsupported_grants(&self) -> bool {
        self.rules.iter().any(|rule| rule.has_unsupported_grant)
    }
}

/// Parses HCL or JSON, and converts its top-level fields with `read`.
pub fn parse_with<T>(
    text: &str,
    read: impl FnOnce(Vec<Field>) -> Result<T, SyntaxError>,
) -> Result<T, PolicyError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(PolicyError::TooLong {
            limit_bytes: TEXT_BYTES_MAX,
        });
    }
    let text = normalize_text(text);
    let read = parser::parse(&text).and_then(read);
    read.map_err(|error| error.into_policy_error(&text))
}

fn normalize_text(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.contains('\r') {
        text.replace("\r\n", "\n").replace('\r', "\n").into()
    } else {
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        let error = Policy::parse(text).err();
        error
            .unwrap_or_else(|| panic!("an invalid policy was accepted: {text}"))
            .to_string()
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let text = "# Team A\npath \"a\" {\n  capabilities = [\"read\"]\n}\n// end\n";
        for saved in [
            text.to_owned(),
            format!("\u{feff}{text}"),
            text.replace('\n', "\r\n"),
            text.replace('\n', "\r"),
        ] {
            assert_eq!(Policy::parse(&saved).map(|policy| policy.rules.len()), Ok(1));
        }
    }

    #[test]
    fn an_error_has_its_position() {
        for (text, supplied) in [
            ("path \"é\" [", "line 1, column 10: expected `=` or `{`"),
            ("\u{feff}path \"a\" {\r\n  é: 1\r\n}", "line 2, column 4: "),
            ("path \"a\" {", "line 1, column 11: expected a name"),
            ("path \"a\" {}\n}", "line 2, column 1: expected a name"),
            ("bad = 1", "line 1, column 1: unknown key"),
        ] {
            let error = error(text);
            assert!(error.starts_with(supplied), "{error}");
        }
    }

    #[test]
    fn typographic_quotation_marks_are_named() {
        for text in [
            "path “a” {}",
            "path \"a” { capabilities = [\"read\"] }",
            "path \"a\" { capabilities = [‘read’] }",
            "{„path“: {}}",
        ] {
            let error = error(text);
            assert!(
                error.contains("line 1") && error.contains("typographic"),
                "{error}"
            );
        }
    }

    #[test]
    fn oversized_policies_are_rejected_quickly() {
        let rules = |count: usize| "path \"a\" {}\n".repeat(count);
        assert!(Policy::parse(&rules(rules::RULES_MAX)).is_ok());
        assert!(error(&rules(rules::RULES_MAX + 1)).contains("at most 10000 paths"));
        assert_eq!(error(&rules(1_000_000)), "the policy is longer than 1024 KiB");
        for (begin, open) in [("", "{\"a\":"), ("", "path \"a\" {"), ("a = ", "["), ("", "a ")] {
            let error = error(&format!("{begin}{}", open.repeat(100_000)));
            assert!(error.contains("nested"), "{error}");
        }
    }
}
