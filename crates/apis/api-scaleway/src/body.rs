//! The extractor for request bodies. A body is parsed as JSON whatever its content type, because curl labels
//! it as a form by default. Unknown fields are ignored, `null` counts as absent, and the body must be an
//! object.

use super::{
    argument::{ArgumentError, Reason},
    errors::{BODY, ScalewayError},
};
use axum::extract::{FromRequest, Request};
use conclave_api::{AppState, body, fields::Fields};
use conclave_server::RequestContext;
use conclave_types::object::{Object, ObjectError};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The fields of a JSON body, zeroized on drop. Must be a handler's last argument.
pub(super) struct ScalewayBody(Fields);

impl FromRequest<Arc<AppState>> for ScalewayBody {
    type Rejection = ScalewayError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, ScalewayError> {
        Self::parse(&body::read(app, RequestContext::of(request.extensions())).await?)
    }
}

impl ScalewayBody {
    fn parse(body: &[u8]) -> Result<Self, ScalewayError> {
        match body.trim_ascii() {
            b"" | b"null" => Ok(Self(Fields::default())),
            _ => match Object::parse(body) {
                Ok(object) => Ok(Self(object.into())),
                Err(ObjectError::Malformed { at }) if is_wrapped_at(body, at) => {
                    let help = "a string contains a line break; encode long values with `base64 -w 0`";
                    Err(Reason::Format.error(BODY, help).into())
                }
                Err(error) => Err(error.into()),
            },
        }
    }

    /// A field's raw JSON, unless it is absent or `null`.
    pub(super) fn json(&self, name: &str) -> Option<&str> {
        self.0.json(name)
    }

    /// A string field.
    pub(super) fn text(&self, name: &'static str) -> Result<Option<Zeroizing<String>>, ArgumentError> {
        self.0.string(name).map_err(|_| format_error(name, "a string"))
    }

    /// A field that is a list of strings.
    pub(super) fn texts(&self, name: &'static str) -> Result<Option<Vec<String>>, ArgumentError> {
        let type_error = |_| format_error(name, "a list of strings: [\"a\", \"b\"]");
        self.0.parse(name).map_err(type_error)
    }

    /// A boolean field.
    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, ArgumentError> {
        self.0
            .parse(name)
            .map_err(|_| format_error(name, "true or false"))
    }

    /// An integer field.
    pub(super) fn number(&self, name: &'static str) -> Result<Option<u32>, ArgumentError> {
        let type_error = |_| format_error(name, "an integer from 0 to 4294967295");
        self.0.parse(name).map_err(type_error)
    }

    /// An object field.
    pub(super) fn object(&self, name: &'static str) -> Result<Option<Object>, ArgumentError> {
        self.0.object(name).map_err(|_| format_error(name, "an object"))
    }

    /// The names of unknown fields. Very long ones are left out.
    pub(super) fn unknown_fields(&self, known_fields: &[&str]) -> Vec<String> {
        const NAME_BYTES_MAX: usize = 64;
        let names = self.0.names();
        let others =
            names.filter(|name| name.len() <= NAME_BYTES_MAX && !known_fields.contains(&name.as_str()));
        others.map(|name| name.to_string()).collect()
    }
}

fn format_error(name: &'static str, form: &str) -> ArgumentError {
    Reason::Format.error(name, format!("must be {form}"))
}

/// Whether the string at this offset contains a line break, as the wrapped output of `base64` does.
fn is_wrapped_at(body: &[u8], offset: usize) -> bool {
    let text = body.get(offset..).and_then(|rest| rest.strip_prefix(b"\""));
    let end = text.and_then(|text| text.iter().find(|byte| matches!(byte, b'"' | b'\n')));
    end == Some(&b'\n')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(body: &str) -> ScalewayBody {
        ScalewayBody::parse(body.as_bytes()).unwrap_or_else(|error| panic!("{error:?}"))
    }

    #[test]
    fn absent_fields_are_none() {
        for body in [
            "",
            " \n",
            "null",
            "{}",
            r#"{"name":null,"tags":null,"protected":null,"o":null}"#,
        ] {
            let fields = fields(body);
            assert_eq!(fields.text("name"), Ok(None), "{body}");
            assert_eq!(fields.texts("tags"), Ok(None));
            assert_eq!(fields.flag("protected"), Ok(None));
            assert_eq!(fields.number("data_crc32"), Ok(None));
            assert!(fields.object("o").is_ok_and(|object| object.is_none()));
        }
    }

    #[test]
    fn fields_have_their_types_or_are_named() {
        let body = fields(
            r#"{"name":"a\u0062","tags":["x","y"],"protected":true,"data_crc32":4294967295,"o":{"p":1}}"#,
        );
        assert_eq!(body.text("name").unwrap().unwrap().as_str(), "ab");
        assert_eq!(body.texts("tags").unwrap().unwrap(), ["x", "y"]);
        assert_eq!(body.flag("protected"), Ok(Some(true)));
        assert_eq!(body.number("data_crc32"), Ok(Some(u32::MAX)));
        assert_eq!(body.object("o").unwrap().unwrap().field("p"), Some("1"));
        assert_eq!(
            body.unknown_fields(&["name", "tags", "protected", "o"]),
            ["data_crc32"]
        );

        for (field, wrong) in [
            ("text", "1"),
            ("text", "[\"a\"]"),
            ("text", "{}"),
            ("text", "\"\\ud800\""),
            ("texts", "\"a\""),
            ("texts", "[1]"),
            ("texts", "[null]"),
            ("flag", "\"true\""),
            ("flag", "1"),
            ("number", "-1"),
            ("number", "1.5"),
            ("number", "\"1\""),
            ("number", "4294967296"),
            ("object", "[]"),
            ("object", "\"{}\""),
        ] {
            let body = ScalewayBody::parse(format!("{{\"{field}\":{wrong}}}").as_bytes());
            let Ok(body) = body else {
                // This case is not a valid string at all.
                continue;
            };
            let refused = match field {
                "text" => body.text("text").err(),
                "texts" => body.texts("texts").err(),
                "flag" => body.flag("flag").err(),
                "number" => body.number("number").err(),
                _ => body.object("object").err(),
            };
            let refused = refused.unwrap_or_else(|| panic!("{field} {wrong} was accepted"));
            assert_eq!(
                (refused.argument, refused.reason),
                (field, Reason::Format),
                "{wrong}"
            );
        }
    }

    #[test]
    fn non_objects_are_rejected_without_being_quoted() {
        for body in [
            "[]",
            "1",
            "hidden",
            "{\"hidden\"",
            "{\"a\":1,\"a\":2}",
            "{} {}",
            "name=hidden",
        ] {
            let refused = ScalewayBody::parse(body.as_bytes()).err();
            let Some(ScalewayError::Argument(refused)) = refused else {
                panic!("{body} was accepted");
            };
            assert_eq!((refused.argument, refused.reason), ("body", Reason::Format));
            assert!(!refused.help.contains("hidden"), "{}", refused.help);
        }
        assert!(ScalewayBody::parse(b"{\"name\":\"\xff\"}").is_err());
        let Err(ScalewayError::Argument(wrapped)) = ScalewayBody::parse(b"{\"data\":\"aGlk\nZGVu\n\"}")
        else {
            panic!("a line break was accepted");
        };
        assert!(wrapped.help.contains("base64 -w 0"), "{}", wrapped.help);
    }
}
