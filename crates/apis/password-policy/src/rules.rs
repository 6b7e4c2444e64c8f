//! Parses a password policy: the length, the character sets, and the minimum number of characters from each.

use super::generator::{self, CharacterGroup};
use conclave_service::operations::OperationError;
use conclave_types::name::is_format_character;
use conclave_vault_policy::{self as policy, Field, Node, Number, PolicyError, SyntaxError, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};
use zeroize::Zeroizing;

/// A parsed policy that at least one password satisfies.
pub struct PasswordRules {
    length: usize,
    sets: Vec<CharacterSet>,
    /// The unknown keys, in source order.
    unknown: Vec<String>,
}

/// `rule "charset" { charset = "abc" min-chars = 1 }`
struct CharacterSet {
    characters: BTreeSet<char>,
    /// The minimum number of characters from this set.
    min_chars: usize,
}

/// The allowed password lengths.
const LENGTHS: RangeInclusive<usize> = 4..=100;
/// The maximum number of distinct characters.
const CHARACTERS_MAX: usize = 256;
const SETS_MAX: usize = 32;

impl Default for PasswordRules {
    /// Vault's rules for an engine without a policy: 20 characters, with letters of both cases, a digit and a hyphen.
    fn default() -> Self {
        let sets = ['a'..='z', 'A'..='Z', '0'..='9', '-'..='-'].map(|characters| CharacterSet {
            characters: characters.collect(),
            min_chars: 1,
        });
        Self {
            length: 20,
            sets: sets.into(),
            unknown: Vec::new(),
        }
    }
}

impl PasswordRules {
    /// Parses HCL or JSON.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        policy::parse_with(text, parse_rules)
    }

    /// Generates a password. Fails if the sets overlap in too many ways.
    pub fn generate_password(&self) -> Result<Zeroizing<String>, OperationError> {
        let set_minimums = self.sets.iter().map(|set| set.min_chars).collect();
        generator::generate_password(self.length, &self.groups(), set_minimums).ok_or_else(|| {
            let reason = "invalid password policy: its character sets overlap in too many ways";
            OperationError::Invalid(reason.to_owned())
        })
    }

    /// Whether these rules could have generated the password.
    pub fn permits(&self, password: &str) -> bool {
        let count_in = |characters: &BTreeSet<char>| {
            password
                .chars()
                .filter(|character| characters.contains(character))
                .count()
        };
        password.chars().count() == self.length
            && count_in(&self.characters()) == self.length
            && self
                .sets
                .iter()
                .all(|set| count_in(&set.characters) >= set.min_chars)
    }

    /// A warning about unknown keys, if there are any.
    pub fn warnings(&self) -> Vec<String> {
        match &*self.unknown {
            [] => Vec::new(),
            unknown => vec![format!(
                "the password policy has unknown keys, which are ignored: {}",
                unknown.join(", ")
            )],
        }
    }

    /// Groups the characters by the sets that contain them.
    fn groups(&self) -> Vec<CharacterGroup> {
        let mut groups = BTreeMap::<Vec<usize>, Vec<char>>::new();
        for character in self.characters() {
            let sets = self.sets.iter().enumerate();
            let containing_sets = sets.filter(|(_, set)| set.characters.contains(&character));
            let set_indexes = containing_sets.map(|(index, _)| index).collect();
            groups.entry(set_indexes).or_default().push(character);
        }
        let groups = groups.into_iter();
        groups
            .map(|(sets, characters)| CharacterGroup { sets, characters })
            .collect()
    }

    fn characters(&self) -> BTreeSet<char> {
        self.sets
            .iter()
            .flat_map(|set| set.characters.iter().copied())
            .collect()
    }
}

fn parse_rules(fields: Vec<Field>) -> Result<PasswordRules, SyntaxError> {
    let mut rules = PasswordRules {
        length: 0,
        sets: Vec::new(),
        unknown: Vec::new(),
    };
    let mut length_at = 0;
    for Field { name, node, .. } in fields {
        match name.to_ascii_lowercase().as_str() {
            "length" => {
                length_at = node.at;
                rules.length = parse_count(node)?;
            }
            "rule" => {
                for rule in policy::objects(node)?.into_iter().flatten() {
                    rules.add_rule(rule)?;
                }
            }
            _ => rules.unknown.push(quoted_key(&name)),
        }
    }
    if !LENGTHS.contains(&rules.length) {
        let reason = format!(
            "passwords must be between {} and {} characters",
            LENGTHS.start(),
            LENGTHS.end()
        );
        return Err(SyntaxError::at(length_at, reason));
    }
    let least: usize = rules.sets.iter().map(|set| set.min_chars).sum();
    if least > rules.length {
        let length = rules.length;
        let reason = format!("specified rules require at least {least} characters but {length} is specified");
        return Err(SyntaxError::at(length_at, reason));
    }
    match rules.characters().len() {
        0 => Err(SyntaxError::at(0, "no charset specified")),
        1..=CHARACTERS_MAX => Ok(rules),
        _ => Err(SyntaxError::at(
            0,
            format!("charset is too long: limited to {CHARACTERS_MAX} characters"),
        )),
    }
}

impl PasswordRules {
    /// Adds a `rule` block, whose label is its type.
    fn add_rule(&mut self, rule: Field) -> Result<(), SyntaxError> {
        if !rule.name.eq_ignore_ascii_case("charset") {
            return Err(SyntaxError::at(
                rule.at,
                "unrecognized rule type: only charset is known",
            ));
        }
        for fields in policy::objects(rule.node)? {
            let (mut characters, mut min_chars) = (BTreeSet::new(), 0);
            for Field { name, node, .. } in fields {
                match name.to_ascii_lowercase().as_str() {
                    "charset" => characters = parse_charset(node)?,
                    "min-chars" => min_chars = parse_count(node)?,
                    _ => self.unknown.push(quoted_key(&name)),
                }
            }
            if characters.is_empty() && min_chars > 0 {
                let reason = "no password satisfies this rule: it has min-chars, but its charset is empty";
                return Err(SyntaxError::at(rule.at, reason));
            }
            if self.sets.len() == SETS_MAX {
                let reason = format!("a password policy can have at most {SETS_MAX} rules");
                return Err(SyntaxError::at(rule.at, reason));
            }
            self.sets.push(CharacterSet {
                characters,
                min_chars,
            });
        }
        Ok(())
    }
}

/// Parses a number of characters. A negative one counts as 0.
fn parse_count(node: Node) -> Result<usize, SyntaxError> {
    let expected = || SyntaxError::at(node.at, "expected a whole number");
    match node.value {
        Value::Number(Number::Whole(number)) if number < 0 => Ok(0),
        Value::Number(Number::Whole(number)) => usize::try_from(number).map_err(|_| expected()),
        _ => Err(expected()),
    }
}

fn parse_charset(node: Node) -> Result<BTreeSet<char>, SyntaxError> {
    let Value::Text(text) = node.value else {
        return Err(SyntaxError::at(
            node.at,
            "expected a string that contains the characters",
        ));
    };
    let is_seen = |character: char| {
        let is_blank = character.is_whitespace() && character != ' ';
        !(is_blank || character.is_control() || is_format_character(character))
    };
    match text.chars().all(is_seen) {
        true => Ok(text.chars().collect()),
        false => Err(SyntaxError::at(node.at, "non-printable character in charset")),
    }
}

/// Quotes and truncates a key for a warning.
fn quoted_key(name: &str) -> String {
    let name: String = name.chars().take(40).collect();
    format!("{name:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HCL: &str = r#"
        length = 20
        rule "charset" { charset = "abcdefghij" min-chars = 1 }
        rule "charset" { charset = "0123456789" min-chars = 2 }"#;
    /// The form that OpenBao writes, and the hand-written form.
    const JSON: [&str; 2] = [
        r#"{"length":20,"rule":[{"charset":[{"charset":"abcdefghij","min-chars":1}]},{"charset":[{"charset":"0123456789","min-chars":2}]}]}"#,
        r#"{"length":20,"rule":{"charset":[{"charset":"abcdefghij","min-chars":1},{"charset":"0123456789","min-chars":2}]}}"#,
    ];

    #[test]
    fn hcl_and_json_give_the_same_rules() {
        for text in [HCL, JSON[0], JSON[1]] {
            let rules = PasswordRules::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            let sets = rules.sets.iter();
            let sets: Vec<_> = sets.map(|set| (set.characters.len(), set.min_chars)).collect();
            assert_eq!((rules.length, &*sets), (20, &[(10, 1), (10, 2)][..]), "{text}");
            assert!(rules.warnings().is_empty());
            let password = rules.generate_password().unwrap();
            let digits = password.chars().filter(char::is_ascii_digit).count();
            assert!(password.len() == 20 && (2..20).contains(&digits));
        }
    }

    #[test]
    fn unsatisfiable_policies_are_rejected() {
        let charset = |supplied: &str| format!("length = 8 rule \"charset\" {{ {supplied} }}");
        for (text, reason) in [
            (String::new(), "between 4 and 100"),
            ("length = 8".to_owned(), "no charset specified"),
            (
                charset("charset = \"a\" min-chars = 9"),
                "require at least 9 characters but 8",
            ),
            (charset("min-chars = 1"), "no password satisfies this rule"),
            (charset("charset = \"a\\n\""), "non-printable"),
            (charset("charset = \"a\" min-chars = \"1\""), "a whole number"),
            (charset("charset = [\"a\"]"), "expected a string"),
            (
                "length = 101 rule \"charset\" { charset = \"a\" }".to_owned(),
                "between 4 and 100",
            ),
            (
                "length = 8 rule \"regex\" { a = 1 }".to_owned(),
                "unrecognized rule type",
            ),
            ("length = 8 rule \"charset\" {".to_owned(), "expected a name"),
        ] {
            let error = PasswordRules::parse(&text)
                .err()
                .unwrap_or_else(|| panic!("{text}"));
            assert!(error.to_string().contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn rules_permit_only_what_they_generate() {
        let rules = PasswordRules::default();
        assert!(rules.permits(&rules.generate_password().unwrap()));
        assert!(rules.permits("aA0-aaaaaaaaaaaaaaaa"));
        for password in [
            "aA0-",
            "aA0aaaaaaaaaaaaaaaaa",
            "aA0-aaaaaaaaaaaaaaa!",
            "aA0-aaaaaaaaaaaaaaaaa",
        ] {
            assert!(!rules.permits(password), "{password}");
        }
    }

    #[test]
    fn an_unknown_key_causes_a_warning() {
        let rules = PasswordRules::parse(&HCL.replace("min-chars = 2", "min_chars = 2")).unwrap();
        assert!(rules.warnings()[0].ends_with("are ignored: \"min_chars\""));
    }
}
