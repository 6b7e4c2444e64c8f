//! Keeps one unusable key from failing a whole listing.
//!
//! S3 allows keys with `//`, a part `..` or a control character. `object_store` rejects a listing that has one, and has no
//! option to skip it. So such a key is replaced in the response by a marked one that it accepts.

use async_trait::async_trait;
use object_store::{
    client::{HttpError, HttpRequest, HttpResponse, HttpService},
    path::Path as Key,
};
use reqwest::Client;

/// An HTTP client that marks the unusable keys in listings.
#[derive(Debug)]
pub(super) struct MarkingClient(pub(super) Client);

/// The start of a replaced key. The rest is the original, without slashes and control characters.
const MARK: &str = "conclave unusable key: ";
const ESCAPED_SLASH: &str = "%2F";

#[async_trait]
impl HttpService for MarkingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|parameter| parameter == "list-type=2");
        let response = HttpService::call(&self.0, request).await?;
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        let xml = mark_elements(
            &mark_elements(&String::from_utf8_lossy(&body), "<Key>"),
            "<Prefix>",
        );
        Ok(HttpResponse::from_parts(head, xml.into()))
    }
}

/// A printable form of the original key, if `key` has replaced one.
pub(super) fn original_of(key: &Key) -> Option<String> {
    let escaped_key = key.as_ref().strip_prefix(MARK)?;
    Some(escaped_key.replace(ESCAPED_SLASH, "/"))
}

fn mark_elements(xml: &str, start_tag: &str) -> String {
    let mut parts = xml.split(start_tag);
    let mut marked_xml = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (key, rest) = part.split_at(part.find('<').unwrap_or(part.len()));
        marked_xml += start_tag;
        if Key::parse(key).is_ok() && !has_escaped_control(key) {
            marked_xml += key;
        } else {
            let printable = key.replace(char::is_control, "?").replace("&#", "&amp;#");
            marked_xml += MARK;
            marked_xml += &printable.replace('/', ESCAPED_SLASH);
        }
        marked_xml += rest;
    }
    marked_xml
}

/// Whether XML text has a reference to a control character, such as `&#13;` or `&#x1;`.
fn has_escaped_control(text: &str) -> bool {
    text.split("&#").skip(1).any(|reference| {
        let digits = reference.split(';').next().unwrap_or_default();
        let code = match digits.strip_prefix('x') {
            Some(hexadecimal) => u8::from_str_radix(hexadecimal, 16),
            None => digits.parse(),
        };
        code.is_ok_and(|code| code.is_ascii_control())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_would_be_rejected_are_replaced() {
        for key in ["", "a/b.backup", "a/", "a/it&#39;s &amp; more"] {
            let xml = format!("<Contents><Key>{key}</Key></Contents>");
            assert_eq!(mark_elements(&xml, "<Key>"), xml);
        }
        for (key, replacement) in [
            ("a//", "a%2F%2F"),
            ("a/../", "a%2F..%2F"),
            ("a/b\tc", "a%2Fb?c"),
            ("a/Icon&#13;", "a%2FIcon&amp;#13;"),
            ("a/&#x1;", "a%2F&amp;#x1;"),
        ] {
            let marked = mark_elements(&format!("<Key>{key}</Key><Key>b</Key>"), "<Key>");
            assert_eq!(marked, format!("<Key>{MARK}{replacement}</Key><Key>b</Key>"));
        }
    }
}
