//! A role's creation statements, which are ACL rules.

use conclave_database_driver::{InvalidInput, statements};

const READ_ONLY_RULES: [&str; 2] = ["~*", "+@read"];

/// Each entry is a JSON list of rules, or one rule. The server checks their syntax.
pub(crate) fn parse(entries: &[String]) -> Result<Vec<String>, InvalidInput> {
    statements::check_size(entries)?;
    let rules = entries.iter().flat_map(|entry| statements::decode(entry));
    let rules: Vec<String> = rules
        .map(|rule| rule.trim().to_owned())
        .filter(|rule| !rule.is_empty())
        .collect();
    for rule in &rules {
        if rule.starts_with('[') || rule.contains("{{") {
            return Err(InvalidInput::new(
                r#"a creation statement must be a JSON list of ACL rules without placeholders, such as ["~*", "+@read"]"#,
            ));
        }
        // These would remove the mark, or allow logins that no lease accounts for.
        let keywords = ["nopass", "resetpass", "reset", "off"];
        if rule.starts_with(['>', '<', '#', '!'])
            || keywords.iter().any(|keyword| rule.eq_ignore_ascii_case(keyword))
        {
            return Err(InvalidInput::new(
                "ACL rules must not change passwords, reset the user or turn it off",
            ));
        }
    }
    Ok(if rules.is_empty() {
        READ_ONLY_RULES.map(str::to_owned).into()
    } else {
        rules
    })
}

pub(crate) fn require_none(entries: &[String]) -> Result<(), InvalidInput> {
    let mut texts = entries.iter().flat_map(|entry| statements::decode(entry));
    if texts.any(|text| !text.trim().is_empty()) {
        return Err(InvalidInput::new("this plugin has only creation statements"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(entries: &[&str]) -> Result<Vec<String>, InvalidInput> {
        parse(
            &entries
                .iter()
                .map(|entry| (*entry).to_owned())
                .collect::<Vec<_>>(),
        )
    }

    #[test]
    fn rules_are_lists_or_entries_and_default_to_reading() {
        assert_eq!(
            rules(&[r#"["~a:*", "(+set ~b)"]"#, "+get"]).unwrap(),
            ["~a:*", "(+set ~b)", "+get"]
        );
        assert_eq!(rules(&["[]", ""]).unwrap(), READ_ONLY_RULES);
    }

    #[test]
    fn rules_cannot_change_the_login() {
        for entry in [
            r#"["NoPass"]"#,
            r#"[">known"]"#,
            "reset",
            r#"["~*""#,
            "~{{name}}:*",
        ] {
            assert!(rules(&[entry]).is_err(), "{entry}");
        }
    }
}
