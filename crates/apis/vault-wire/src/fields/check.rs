//! Validates a request against the fields of its route, before the handler runs.

use super::{Class, Field, Fields, Kind, Location, VaultError};
use serde_json::{Map, Value};

impl Fields {
    /// Rejects a body in which a field has the wrong type, or a rejected field has a value.
    pub fn check(&self, known_fields: &[Field]) -> Result<(), VaultError> {
        let body_fields = || {
            known_fields
                .iter()
                .filter(|field| field.location == Location::Body)
        };
        // Types come first, so that the error names a malformed field whatever else the body holds.
        body_fields().try_for_each(|field| self.check_type(field))?;
        body_fields().try_for_each(|field| self.check_class(field))
    }

    /// Rejects a query string in which a rejected parameter has a value. Handlers parse the other parameters.
    pub fn check_query(query: Option<&str>, known_fields: &[Field]) -> Result<(), VaultError> {
        let is_rejected = |field: &&Field| {
            field.location == Location::Query && matches!(field.class, Class::Rejected { .. })
        };
        for field in known_fields.iter().filter(is_rejected) {
            let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
            for (name, value) in pairs.filter(|(name, _)| name == field.name) {
                let body = Map::from_iter([(name.into_owned(), Value::from(value.into_owned()))]);
                let body = Value::from(body).to_string();
                Self::read(body.as_bytes())?.check_class(field)?;
            }
        }
        Ok(())
    }

    /// The warnings for a write: those of individual fields, then one that names all unknown fields.
    pub fn warnings(&self, known_fields: &[Field]) -> Vec<String> {
        let body_fields = || {
            known_fields
                .iter()
                .filter(|field| field.location == Location::Body)
        };
        let mut warnings: Vec<String> = body_fields()
            .filter_map(|field| field.warning.and_then(|warning| warning(self, field)))
            .collect();
        let names: Vec<&str> = body_fields().map(|field| field.name).collect();
        warnings.extend(self.unknown_field_warnings(&names));
        warnings
    }

    /// Whether the request has the field, with a value other than `null`.
    pub fn has(&self, name: &str) -> bool {
        self.raw_json(name).is_some_and(|text| text != "null")
    }

    /// Whether the field has a value other than the empty value of its type. A malformed value counts as set.
    pub(super) fn is_set(&self, field: &Field) -> bool {
        let name = field.name;
        let Some(text) = self.raw_json(name) else {
            return false;
        };
        let is_empty = match field.kind {
            Kind::Flag => matches!(self.flag(name), Ok(Some(false))),
            Kind::Integer => matches!(self.integer(name), Ok(Some(0))),
            Kind::Duration => self.lifetime(name).is_ok_and(|duration| duration.is_zero()),
            _ => {
                let compact = || text.bytes().filter(|byte| !byte.is_ascii_whitespace());
                matches!(text, "null" | "\"\"") || compact().eq(*b"[]") || compact().eq(*b"{}")
            }
        };
        !is_empty
    }

    fn check_type(&self, field: &Field) -> Result<(), VaultError> {
        let name = field.name;
        match field.kind {
            Kind::Text | Kind::Base64 => self.string(name).map(drop),
            Kind::Texts => self.strings(name).map(drop),
            Kind::Integer => self.integer(name).map(drop),
            Kind::Flag => self.flag(name).map(drop),
            Kind::Duration => self.duration(name).map(drop),
            Kind::Pairs => self.pairs(name).map(drop),
            Kind::KeyValues => self.key_values(name).map(drop),
            Kind::Object => self.object(name).map(drop),
            Kind::Versions => match self.versions() {
                Ok(_) | Err(VaultError::NoVersions) => Ok(()),
                Err(error) => Err(error),
            },
            // The handler checks a batch's items, which saves parsing them twice.
            Kind::Any | Kind::Batch(_) => Ok(()),
        }
    }

    pub(super) fn check_class(&self, field: &Field) -> Result<(), VaultError> {
        let Class::Rejected { accepted } = field.class else {
            return Ok(());
        };
        let value = self.string(field.name).ok().flatten();
        let is_accepted = value.is_some_and(|value| accepted.contains(&value.as_str()));
        if self.is_set(field) && !is_accepted {
            return Err(field.unsupported());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::field, *};

    fn body(value: &str) -> Fields {
        Fields::read(format!("{{\"x\":{value}}}").as_bytes()).unwrap()
    }

    #[test]
    fn a_rejected_field_accepts_only_its_empty_value() {
        for (kind, empty, set) in [
            (Kind::Text, &["\"\""][..], &["\"a\"", "0", "false", "\" \""][..]),
            (Kind::Texts, &["[]", "[ ]", "\"\""], &["[\"a\"]", "\"a\""]),
            (Kind::Integer, &["0", "\"0\""], &["1", "-1"]),
            (Kind::Flag, &["false", "\"false\"", "0"], &["true", "\"1\""]),
            (Kind::Duration, &["0", "\"0s\""], &["1", "\"-1s\""]),
            (Kind::Object, &["{}", "{ }"], &["{\"a\":1}"]),
            (Kind::Any, &["[]", "{}"], &["[{}]", "1"]),
        ] {
            let known = [field("x", kind, "").rejected()];
            for value in empty.iter().chain(&["null"]) {
                assert!(body(value).check(&known).is_ok(), "{kind:?} {value}");
            }
            for value in set {
                let checked = body(value).check(&known);
                let is_rejected = matches!(checked, Err(VaultError::Field { name: "x", .. }));
                assert!(is_rejected, "{kind:?} {value}");
            }
        }
    }

    #[test]
    fn a_rejected_field_may_have_a_default_that_is_not_empty() {
        let known = [field("x", Kind::Text, "").rejected_unless(&["ip"])];
        assert!(body("\"ip\"").check(&known).is_ok());
        assert!(body("\"none\"").check(&known).is_err());
    }

    #[test]
    fn every_occurrence_of_a_rejected_query_parameter_is_checked() {
        let known = [field("x", Kind::Text, "").rejected().in_query()];
        for (query, is_accepted) in [("", true), ("x=&y=1", true), ("x=1", false), ("x=&%78=1", false)] {
            let checked = Fields::check_query(Some(query), &known);
            assert_eq!(checked.is_ok(), is_accepted, "{query}");
        }
    }

    #[test]
    fn a_field_without_effect_warns_only_when_it_is_set() {
        let known = [field("x", Kind::Flag, "Nothing is cached.").without_effect()];
        assert_eq!(
            body("true").warnings(&known),
            ["x has no effect. Nothing is cached."]
        );
        assert!(body("false").warnings(&known).is_empty());
        assert_eq!(body("true").warnings(&[]).len(), 1);
    }
}
