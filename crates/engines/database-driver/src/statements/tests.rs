use super::{SqlDialect::*, *};

fn render(dialect: SqlDialect, entry: &str, name: &str, password: &str) -> Result<Vec<String>, InvalidInput> {
    let values = StatementValues {
        name,
        password: Some(password),
        expires_at_s: Some(1_801_328_221),
    };
    let statements = parse(dialect, StatementKind::Creation, &[entry.to_owned()])?;
    let texts = statements
        .iter()
        .map(|statement| Ok(statement.render(values)?.to_string()));
    texts.collect()
}

#[test]
fn entries_are_plain_json_or_base64() {
    let json = r#"["A '{{name}}', '{{username}}'; B '{{password}}'", "C '{{expiration}}' '{{other}}'"]"#;
    let plain = "A '{{name}}', '{{username}}'; B '{{password}}';\n C '{{expiration}}' '{{other}}';";
    for entry in [json, plain, &STANDARD.encode(json), &STANDARD.encode(plain)] {
        let expected = ["A 'n', 'n'", "B 'p'", "C '2027-01-30 16:57:01+0000' '{{other}}'"];
        assert_eq!(render(Postgres, entry, "n", "p").unwrap(), expected);
    }
}

#[test]
fn only_semicolons_in_code_split() {
    for (dialect, entry, expected) in [
        (Postgres, r#"A ';' ";" 'x'';'; B"#, r#"A ';' ";" 'x'';'"#),
        (Postgres, r"A '\' E'\';'; B", r"A '\' E'\';'"),
        (Postgres, "DO $$ x; $a$;$a$ $$; B", "DO $$ x; $a$;$a$ $$"),
        (Postgres, "A a$b$ $1 -- it's;\n/* /* ; */ ; */; B", "A a$b$ $1"),
        (MySql, r"A '\';' `;` 1--1; B", r"A '\';' `;` 1--1"),
        (MySql, "A /*!80000 x */ # it's;\n; B", "A /*!80000 x */"),
    ] {
        assert_eq!(render(dialect, entry, "n", "p").unwrap(), [expected, "B"]);
    }
    for entry in ["A '", "A $$", "A /*", "", "-- nothing"] {
        assert!(render(Postgres, entry, "n", "p").is_err(), "{entry}");
    }
}

#[test]
fn values_stay_text() {
    let quoted = r#"A "{{name}}" '{{password}}'"#;
    let sql = render(Postgres, quoted, "a; {{password}}", "$$;--").unwrap();
    assert_eq!(sql, [r#"A "a; {{password}}" '$$;--'"#]);
    let block = "DO $$ A '{{name}}' '{{password}}' $$";
    assert_eq!(
        render(Postgres, block, "a-b", "$;").unwrap(),
        ["DO $$ A 'a-b' '$;' $$"]
    );
    for (entry, name, password) in [
        (quoted, "a\"b", "p"),
        (quoted, "n", "a'b"),
        (quoted, "n", "a\\"),
        (quoted, "a\nb", "p"),
        ("A {{name}}", "a b", "p"),
        ("A {{password}}", "n", "a-b"),
        (block, "a b", "p"),
        (block, "n", "a$$b"),
        ("A $${{password}}$$", "n", "a$"),
        ("DO $$ A {{password}} $$", "n", "a;b"),
    ] {
        assert!(
            render(Postgres, entry, name, password).is_err(),
            "{entry} {name} {password}"
        );
    }
}

#[test]
fn placeholders_must_suit_the_kind() {
    let check = |kind, entry: &str| parse(Postgres, kind, &[entry.to_owned()]).is_ok();
    assert!(!check(StatementKind::Revocation, "A '{{password}}'"));
    assert!(!check(StatementKind::Rotation, "A '{{name}}'"));
    assert!(check(StatementKind::Renewal, "A '{{expiration}}'"));
    assert!(check(StatementKind::Rotation, ""));
}
