//! The request that a login submits. Invariant: what this module accepts can only be a `GetCallerIdentity` request, and STS
//! receives nothing that it has not checked.

use crate::{
    config::Settings,
    headers::{self, SERVER_ID},
    signature::SignatureScope,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use conclave_vault::fields::Fields;
use http::{
    HeaderMap, HeaderValue, Method, Uri,
    header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST},
};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

pub(crate) const METHOD: &str = "iam_http_request_method";
pub(crate) const URL: &str = "iam_request_url";
pub(crate) const BODY: &str = "iam_request_body";
pub(crate) const HEADERS: &str = "iam_request_headers";

/// A session token has a few KiB.
const FIELD_BYTES_MAX: usize = 32 << 10;
const FORM: &str = "application/x-www-form-urlencoded";
const PRESIGNED_PARAMETERS: [&str; 7] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Security-Token",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
];

pub(crate) struct SignedRequest {
    /// The host that it is signed for, which need not be where it is sent.
    pub(crate) host: String,
    /// The region that it is signed for.
    pub(crate) region: String,
    method: Method,
    query: Zeroizing<String>,
    headers: HeaderMap,
    body: Bytes,
}

impl SignedRequest {
    /// The error quotes nothing but the name of a header.
    pub(crate) fn parse(fields: &Fields, settings: &Settings) -> Result<Self, String> {
        let method = match text_field(fields, METHOD)?.as_str() {
            "" => return Err("didn't supply required authentication values".to_owned()),
            "POST" => Method::POST,
            "GET" => Method::GET,
            _ => return Err(format!("invalid {METHOD}; only GET and POST are supported")),
        };
        let url = base64_field(fields, URL)?.parse::<Uri>().ok();
        let url = url.filter(|url| url.scheme().is_some() && url.path() == "/");
        let url = url.ok_or_else(|| format!("{URL} must be the URL of STS, without a path"))?;
        let (query, body) = (url.query().unwrap_or_default(), base64_field(fields, BODY)?);
        let mut headers = header_field(fields)?;
        let scope = match method {
            Method::POST => check_post(query, &body, &headers)?,
            _ => check_presigned(query, &body, &headers)?,
        };
        if headers
            .get(CONTENT_LENGTH)
            .is_some_and(|length| *length != HeaderValue::from(body.len()))
        {
            return Err(format!("Content-Length is not the length of {BODY}"));
        }
        // hvac sends the header. The Vault CLI signs it, and leaves it to the HTTP client.
        let url_host = url
            .authority()
            .and_then(|authority| HeaderValue::from_str(authority.as_str()).ok());
        let host = headers
            .get(HOST)
            .cloned()
            .or(url_host)
            .ok_or("the request has no host")?;
        headers.insert(HOST, host.clone());
        if !scope.covers(HOST.as_str())
            || !scope
                .header_names
                .iter()
                .all(|name| name == "content-length" || headers.contains_key(name))
        {
            return Err(format!(
                "the signature must cover Host, and {HEADERS} must have every header that it covers"
            ));
        }
        check_server_id(&headers, &scope, &settings.server_id)?;
        Ok(Self {
            host: host.to_str().unwrap_or_default().to_ascii_lowercase(),
            headers: headers::forwarded(&headers, &scope.header_names, &settings.allowed_headers)?,
            region: scope.region,
            method,
            query: Zeroizing::new(query.to_owned()),
            body: Bytes::copy_from_slice(body.as_bytes()),
        })
    }

    /// The request for an endpoint. `Host` stays as it was signed.
    pub(crate) fn into_http(self, endpoint_url: &str) -> Result<http::Request<Bytes>, http::Error> {
        let separator = if self.query.is_empty() { "" } else { "?" };
        let url = format!("{endpoint_url}{separator}{}", *self.query);
        let mut request = http::Request::builder()
            .method(self.method)
            .uri(url)
            .body(self.body)?;
        *request.headers_mut() = self.headers;
        Ok(request)
    }
}

fn check_post(query: &str, body: &str, headers: &HeaderMap) -> Result<SignatureScope, String> {
    if !query.is_empty() {
        return Err(format!("{URL} must have no query with POST"));
    }
    parse_parameters(body, &[])?;
    let header = |name| {
        headers
            .get(name)
            .and_then(|value: &HeaderValue| value.to_str().ok())
    };
    // With another type or character set, STS would not read the body as this node did.
    let content_type = header(CONTENT_TYPE)
        .unwrap_or_default()
        .to_ascii_lowercase()
        .replace(' ', "");
    if !matches!(content_type.strip_prefix(FORM), Some("" | ";charset=utf-8")) {
        return Err(format!("Content-Type must be {FORM}"));
    }
    let authorization = header(AUTHORIZATION).ok_or("missing Authorization header")?;
    SignatureScope::from_header(authorization).ok_or_else(malformed_signature)
}

fn check_presigned(query: &str, body: &str, headers: &HeaderMap) -> Result<SignatureScope, String> {
    if !body.is_empty() || headers.contains_key(AUTHORIZATION) {
        return Err(
            "a GET request must be a presigned URL, without a body or an Authorization header".to_owned(),
        );
    }
    SignatureScope::from_query(&parse_parameters(query, &PRESIGNED_PARAMETERS)?)
        .ok_or_else(malformed_signature)
}

fn malformed_signature() -> String {
    "the request must have one Signature Version 4 for the service sts".to_owned()
}

/// Parses a form that must be the action and its version, with at most these further parameters, each once.
fn parse_parameters(form: &str, further_names: &[&str]) -> Result<BTreeMap<String, String>, String> {
    let other_request =
        || "only the action GetCallerIdentity is accepted, without further parameters".to_owned();
    // Some parsers also split at a semicolon.
    if form.contains(';') {
        return Err(other_request());
    }
    let mut parameters = BTreeMap::new();
    for (name, value) in form_urlencoded::parse(form.as_bytes()) {
        let is_expected = match &*name {
            "Action" => value == "GetCallerIdentity",
            "Version" => value == "2011-06-15",
            name => further_names.contains(&name),
        };
        if !is_expected || parameters.insert(name.into_owned(), value.into_owned()).is_some() {
            return Err(other_request());
        }
    }
    match parameters.contains_key("Action") {
        true => Ok(parameters),
        false => Err(other_request()),
    }
}

/// An unsigned header could be added to a request that was meant for another server.
fn check_server_id(headers: &HeaderMap, scope: &SignatureScope, server_id: &str) -> Result<(), String> {
    let reason = match headers.get(SERVER_ID) {
        _ if server_id.is_empty() => return Ok(()),
        None => "it is missing",
        Some(value) if value != server_id => "the request is signed for another server",
        Some(_) if !scope.covers(SERVER_ID) => "it is not signed",
        Some(_) => return Ok(()),
    };
    Err(format!(
        "error validating X-Vault-AWS-IAM-Server-ID header: {reason}"
    ))
}

fn text_field(fields: &Fields, name: &'static str) -> Result<Zeroizing<String>, String> {
    let text = fields
        .string(name)
        .map_err(|error| error.message())?
        .unwrap_or_default();
    check_size(name, &text).map(|()| text)
}

fn base64_field(fields: &Fields, name: &'static str) -> Result<Zeroizing<String>, String> {
    decode_base64(&text_field(fields, name)?).ok_or_else(|| format!("failed to base64 decode {name}"))
}

fn header_field(fields: &Fields) -> Result<HeaderMap, String> {
    let mut entries = fields.entries();
    match entries.find(|(name, _)| **name == HEADERS) {
        None | Some((_, "null" | "\"\"")) => Ok(HeaderMap::new()),
        Some((_, json)) => check_size(HEADERS, json).and_then(|()| headers::parse(json)),
    }
}

fn check_size(name: &str, text: &str) -> Result<(), String> {
    match text.len() <= FIELD_BYTES_MAX {
        true => Ok(()),
        false => Err(format!("{name} has more than {FIELD_BYTES_MAX} bytes")),
    }
}

/// Decodes text. Line breaks are ignored, as `base64` inserts them.
pub(crate) fn decode_base64(text: &str) -> Option<Zeroizing<String>> {
    let compact_text = Zeroizing::new(text.replace(['\r', '\n'], ""));
    let bytes = Zeroizing::new(STANDARD.decode(&*compact_text).ok()?);
    Some(Zeroizing::new(str::from_utf8(&bytes).ok()?.to_owned()))
}
