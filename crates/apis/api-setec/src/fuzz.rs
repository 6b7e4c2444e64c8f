//! Fuzz tests of the setec API. They compare the body parser with a simple reference parser, and test the
//! header checks.

use super::{call::check_method_and_headers, requests::Request};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_cluster::model::Version;
use conclave_fuzz::{explore, header, in_bounded_memory};
use conclave_types::plaintext::Plaintext;
use hyper::HeaderMap;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::Value;
use std::fmt;

#[test]
fn bodies() {
    let seeds = [
        r#"{"Name":"a","Version":7,"Value":"aGk=","UpdateIfChanged":true}"#,
        r#"{"name":"b","VERSION":1,"Verſion":null,"Extra":{"Name":["x"]}}"#,
        r#" {"Na\u006de":"a","Name":null,"Value":"aG\nk=","Value":"\/+8="} "#,
        "null",
        "",
        r#"{"Value":"","Version":4294967295,"UpdateIfChanged":null}"#,
    ];
    explore!("bodies", seeds, |input: &[u8]| {
        let read = in_bounded_memory(input.len(), || {
            Request::parse(input).map(ParsedFields::from_request)
        });
        if let Some(reference_parse) = reference_parse(input) {
            assert_eq!(read.as_ref().ok(), reference_parse.as_ref());
        }
        let is_blank = input.iter().all(u8::is_ascii_whitespace);
        assert_eq!(Request::parse_list(input).is_ok(), is_blank || read.is_ok());
        if let Err(error) = read {
            // Errors contain only field names, line numbers and fixed text.
            assert!(error.to_string().len() < 100);
        }
    });
}

/// The input is an HTTP method and then one header per line.
#[test]
fn forms() {
    let seeds = [
        "POST\ncontent-type:application/json\nsec-x-tailscale-no-browsers:setec",
        "POST\ncontent-type:Application/JSON; charset=utf-8",
        "GET\n",
    ];
    explore!("forms", seeds, |input: &[u8]| {
        let mut lines = input.split(|byte| *byte == b'\n');
        let method = lines.next().and_then(|line| hyper::Method::from_bytes(line).ok());
        let Some(method) = method else { return };
        let headers: HeaderMap = lines.filter_map(header).collect();
        if check_method_and_headers(&method, &headers).is_ok() {
            assert_eq!(method, hyper::Method::POST);
            assert_eq!(headers["sec-x-tailscale-no-browsers"], "setec");
            let content_type = headers["content-type"].to_str().expect("it was read as text");
            let media_type = content_type.to_ascii_lowercase();
            assert!(media_type.trim().starts_with("application/json"));
        }
    });
}

/// The parsed fields of a body.
#[derive(PartialEq, Eq, Debug)]
struct ParsedFields {
    name: Option<String>,
    version: u32,
    update_if_changed: bool,
    value: Vec<u8>,
}

impl ParsedFields {
    fn from_request(request: Request) -> Self {
        let name = request.name().ok();
        Self {
            name: name.map(|name| name.name.as_str().to_owned()),
            version: request.optional_version().map_or(0, Version::get),
            update_if_changed: request.update_if_changed(),
            value: Plaintext::as_bytes(&request.into_value()).to_vec(),
        }
    }
}

/// The reference parser, which builds a whole JSON value. Returns `None` if that fails, which invalid strings
/// or numbers in ignored fields can cause.
fn reference_parse(body: &[u8]) -> Option<Option<ParsedFields>> {
    let fields = match serde_json::from_slice::<Option<Pairs>>(body) {
        Ok(fields) => fields.unwrap_or_default().0,
        Err(_) => return None,
    };
    let (mut name, mut version, mut update_if_changed, mut value) = Default::default();
    for (key, field_value) in fields {
        let key: String = key.replace('\u{17f}', "s").replace('\u{212a}', "k");
        let field = match key.to_ascii_lowercase().as_str() {
            "name" => &mut name,
            "version" => &mut version,
            "updateifchanged" => &mut update_if_changed,
            "value" => &mut value,
            _ => continue,
        };
        if field_value != Value::Null {
            *field = Some(field_value);
        }
    }
    let read = || {
        let name = match name {
            None => String::new(),
            Some(Value::String(name)) => name,
            Some(_) => return None,
        };
        let is_name = (1..=1024).contains(&name.len()) && !name.chars().any(char::is_control);
        Some(ParsedFields {
            name: is_name.then_some(name),
            version: match version {
                None => 0,
                Some(version) => version.as_u64()?.try_into().ok()?,
            },
            update_if_changed: match update_if_changed {
                None => false,
                Some(flag) => flag.as_bool()?,
            },
            value: match value {
                None => Vec::new(),
                Some(value) => STANDARD.decode(value.as_str()?.replace(['\r', '\n'], "")).ok()?,
            },
        })
    };
    Some(read())
}

/// The pairs of an object, in order.
#[derive(Default)]
struct Pairs(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Pairs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PairsVisitor;

        impl<'de> Visitor<'de> for PairsVisitor {
            type Value = Pairs;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs, A::Error> {
                let mut pairs = Vec::new();
                while let Some(pair) = map.next_entry()? {
                    pairs.push(pair);
                }
                Ok(Pairs(pairs))
            }
        }

        deserializer.deserialize_map(PairsVisitor)
    }
}
