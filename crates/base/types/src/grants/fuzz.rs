//! Fuzz tests of the parsers for principals and grants tables.

use super::{Grants, GrantsTable, Principal, PrincipalKind};
use conclave_fuzz::{explore, in_bounded_memory};

#[test]
fn principals() {
    let seeds = [
        "uri:spiffe://x/y",
        "email:a@b.c",
        "dns:h",
        "cn:A B",
        "tailscale:tag:a",
        "dev",
        "dev:x",
    ];
    explore!("principals", seeds, |input: &[u8]| {
        let Ok(text) = std::str::from_utf8(input) else {
            return;
        };
        let Ok(principal) = text.parse::<Principal>() else {
            return;
        };
        assert_eq!(principal.to_string(), text);
        if principal.kind() != PrincipalKind::Dev {
            let again = Principal::new(principal.kind(), principal.name());
            assert_eq!(again.as_ref(), Ok(&principal));
        }
    });
}

/// The placeholder for a secret's name in an input.
const NAME: &str = "NAME";
/// Its replacement, which no error message contains unless it quotes the input.
const HIDDEN: &str = "zq-hidden-zq";

#[test]
fn tables() {
    let seeds = [
        r#""cn:app" = [{ action = ["get", "info"], secret = ["dev/*", "NAME"] }]"#,
        r#"dev = [{ action = ["audit"], namespace = "team/app", store = "kv" }]"#,
        r#"{"cn:app":[{"action":["get"],"secret":["NAME"]}]}"#,
        r#""NAME" = ["NAME"]"#,
        "\"cn:a\" = [{ action = [\"NAME\"], NAME = 1 }]",
        r#"[{"action":["operate"],"secret":["*"]},{"action":["NAME"]}]"#,
    ];
    explore!("tables", seeds, |input: &[u8]| {
        let Ok(text) = std::str::from_utf8(input) else {
            return;
        };
        let text = text.replace(NAME, HIDDEN);
        for read in [
            in_bounded_memory(text.len(), || GrantsTable::from_toml(&text)),
            in_bounded_memory(text.len(), || GrantsTable::from_json(&text)),
        ] {
            match read {
                Ok(table) => {
                    let json = serde_json::to_string(&table).expect("a table has a JSON form");
                    assert_eq!(GrantsTable::from_json(&json).as_ref(), Ok(&table));
                    assert_eq!(table.check(), Ok(()));
                }
                Err(fault) => assert!(!fault.to_string().contains(HIDDEN), "{fault}"),
            }
        }
        if let Ok(values) = serde_json::from_str::<Vec<&serde_json::value::RawValue>>(&text) {
            let values = values.iter().map(|value| value.get());
            let (_, unusable) = in_bounded_memory(text.len(), || Grants::from_capability(values));
            for rule in unusable {
                assert!(!rule.to_string().contains(HIDDEN), "{rule}");
            }
        }
    });
}
