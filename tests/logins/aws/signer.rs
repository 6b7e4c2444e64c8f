//! Signs requests with Signature Version 4, independently of the code under test. moto verifies them.

use super::moto::Key;
use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{digest, hmac};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const SERVER_ID: &str = "x-vault-aws-iam-server-id";
pub(crate) const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";

/// A POST request, which a test can change before and after it is signed.
#[derive(Clone)]
pub(crate) struct StsRequest {
    pub url: String,
    pub region: &'static str,
    pub body: String,
    /// The names are in lowercase.
    pub headers: BTreeMap<String, String>,
}

impl StsRequest {
    pub(crate) fn new() -> Self {
        let request = Self {
            url: "https://sts.amazonaws.com/".to_owned(),
            region: "us-east-1",
            body: BODY.to_owned(),
            headers: BTreeMap::new(),
        };
        request
            .with("host", "sts.amazonaws.com")
            .with("content-type", "application/x-www-form-urlencoded; charset=utf-8")
    }

    pub(crate) fn with(mut self, name: &str, value: &str) -> Self {
        self.headers.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Signs all the headers that it has now.
    pub(crate) fn signed(mut self, key: &Key) -> Self {
        let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
        self = self.with("x-amz-date", &time);
        if let Some(token) = &key.token {
            self = self.with("x-amz-security-token", token);
        }
        let names = self.headers.keys().cloned().collect::<Vec<_>>().join(";");
        let lines: Vec<String> = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}:{value}\n"))
            .collect();
        let request = format!("POST\n/\n\n{}\n{names}\n{}", lines.concat(), sha256(&self.body));
        let scope = format!("{}/{}/sts/aws4_request", &time[..8], self.region);
        let message = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request));
        let sign = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes())
                .as_ref()
                .to_vec()
        };
        let signing_key = scope
            .split('/')
            .fold(format!("AWS4{}", key.secret).into_bytes(), sign);
        let signature = hex(&sign(signing_key, &message));
        let header = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            key.id
        );
        self.with("authorization", &header)
    }

    /// The body of a login.
    pub(crate) fn login(&self, role: &str) -> Value {
        json!({
            "role": role,
            "iam_http_request_method": "POST",
            "iam_request_url": STANDARD.encode(&self.url),
            "iam_request_body": STANDARD.encode(&self.body),
            "iam_request_headers": STANDARD.encode(json!(self.headers).to_string()),
        })
    }
}

/// The body of a usual login.
pub(crate) fn login(key: &Key, role: &str) -> Value {
    StsRequest::new().signed(key).login(role)
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
