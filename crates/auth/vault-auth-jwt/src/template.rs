//! Policy name templates, into which claims are substituted: `team-{{ .team }}`, `{{.realm.name}}`.

use conclave_identity::jwt::Claims;
use serde_json::Value;

/// A parsed policy name template.
#[derive(PartialEq, Debug)]
pub(super) struct Template<'a>(Vec<Part<'a>>);

#[derive(PartialEq, Debug)]
enum Part<'a> {
    Text(&'a str),
    /// The path of a claim, which may be nested.
    Claim(Vec<&'a str>),
}

/// A policy name is not a valid template.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "failed to parse template policy: {{{{ and }}}} must enclose only a dot and a claim name, like \
     {{{{.team}}}}"
)]
pub(super) struct TemplateError;

impl<'a> Template<'a> {
    pub(super) fn parse(mut text: &'a str) -> Result<Self, TemplateError> {
        let mut parts = Vec::new();
        while let Some((before, rest)) = text.split_once("{{") {
            let (placeholder, after) = rest.split_once("}}").ok_or(TemplateError)?;
            let claim = placeholder.trim().strip_prefix('.').ok_or(TemplateError)?;
            let names: Vec<&str> = claim.split('.').collect();
            let is_name = |name: &&str| {
                let is_word = |character: char| character.is_alphanumeric() || character == '_';
                !name.is_empty() && name.chars().all(is_word)
            };
            if !names.iter().all(is_name) {
                return Err(TemplateError);
            }
            parts.extend([Part::Text(before), Part::Claim(names)]);
            text = after;
        }
        parts.push(Part::Text(text));
        Ok(Self(parts))
    }

    /// Substitutes the claims. Returns `None` if one is missing, or is not a string, number or boolean.
    pub(super) fn render(&self, claims: &Claims) -> Option<String> {
        let texts = self.0.iter().map(|part| match part {
            Part::Text(text) => Some((*text).to_owned()),
            Part::Claim(names) => {
                let (first, nested_names) = names.split_first()?;
                let claim = nested_names
                    .iter()
                    .try_fold(claims.named(first)?, |claim, name| claim.get(name))?;
                match claim {
                    Value::String(text) => Some(text.clone()),
                    Value::Number(_) | Value::Bool(_) => Some(claim.to_string()),
                    _ => None,
                }
            }
        });
        texts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn claims_are_filled_in() {
        let claims = Claims::new(json!({"team": "a", "realm": {"id": 7}, "list": ["x"]})).unwrap();
        let filled = |text| Template::parse(text).unwrap().render(&claims);
        for (text, expected) in [
            ("app", Some("app")),
            ("team-{{ .team }}", Some("team-a")),
            ("{{.team}}/{{.realm.id}}.", Some("a/7.")),
            ("{{.nobody}}", None),
            ("{{.list}}", None),
            ("{{.team.x}}", None),
        ] {
            assert_eq!(filled(text).as_deref(), expected, "{text}");
        }
        for wrong in [
            "{{",
            "{{}}",
            "{{team}}",
            "{{ . }}",
            "{{.a | upper}}",
            "{{.a..b}}",
            "{{ env \"A\" }}",
        ] {
            assert_eq!(Template::parse(wrong), Err(TemplateError), "{wrong}");
        }
    }
}
