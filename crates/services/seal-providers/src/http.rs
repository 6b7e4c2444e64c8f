//! JSON requests whose bodies may contain a key, for the transit and KMS providers.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use conclave_outbound::{describe, is_loopback, read_body};
use conclave_seal::{Key, ProviderError};
use reqwest::{Body, Client, Request, StatusCode, Url, header::HeaderMap};
use serde::{Serialize, de::DeserializeOwned};
use std::{future::Future, time::Duration};
use zeroize::Zeroizing;

/// The timeout of a whole wrap or unwrap, including the login or the request for credentials.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// The maximum size of a response. A request's buffer has this size from the start, so that it leaves no copies by growing.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// A complete response.
pub(super) struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Zeroizing<Vec<u8>>,
}

impl Reply {
    /// Parses the body. The parser's error is dropped, because it can quote the body.
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&self.body).ok()
    }
}

/// Parses the URL in the setting `name`. The error does not quote it, because it may contain a password.
pub(super) fn parse_address(name: &str, text: &str) -> Result<Url, String> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none()
    };
    let Some(url) = Url::parse(text).ok().filter(is_plain) else {
        return Err(format!(
            "{name}: must be an https:// URL without a user, query or fragment"
        ));
    };
    if url.scheme() == "http" && !is_loopback(&url) {
        return Err(format!(
            "{name}: must be an https:// URL unless it is on loopback, because the key is sent to it"
        ));
    }
    Ok(url)
}

/// A JSON body that is wiped after it was sent.
pub(super) fn json_body(value: &impl Serialize) -> Body {
    let mut buffer = Zeroizing::new(Vec::with_capacity(BODY_BYTES_MAX));
    serde_json::to_writer(&mut *buffer, value).expect("a request has only string keys");
    Bytes::from_owner(buffer).into()
}

/// Sends a request and reads its response.
pub(super) async fn send(client: &Client, request: Request) -> Result<Reply, String> {
    let response = client.execute(request).await.map_err(describe)?;
    let (status, headers) = (response.status(), response.headers().clone());
    let body = read_body(response, BODY_BYTES_MAX).await.map_err(describe)?;
    let body = body.ok_or_else(|| format!("the response has more than {BODY_BYTES_MAX} bytes"))?;
    Ok(Reply {
        status,
        headers,
        body,
    })
}

/// Runs a call with [`CALL_TIMEOUT`], and prefixes its error with the name of the server.
pub(super) async fn call<T>(
    server: &str,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, ProviderError> {
    let result = tokio::time::timeout(CALL_TIMEOUT, work).await;
    let result = result.unwrap_or_else(|_| Err(format!("no response within {} s", CALL_TIMEOUT.as_secs())));
    result.map_err(|reason| ProviderError::Unavailable(format!("{server}: {reason}")))
}

pub(super) fn encode_key(key: &Key) -> Zeroizing<String> {
    Zeroizing::new(STANDARD.encode(key.as_bytes()))
}

/// Decodes a key in base64, and wipes the text.
pub(super) fn decode_key(text: String) -> Option<Key> {
    let text = Zeroizing::new(text);
    let mut bytes = Zeroizing::new([0; 48]);
    let length = STANDARD.decode_slice(text.as_bytes(), &mut bytes[..]).ok()?;
    Key::from_slice(&bytes[..length])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_never_sent_to_another_host_in_plaintext() {
        for accepted in [
            "https://vault.example:8200/",
            "http://127.0.0.1:8200",
            "http://[::1]:1",
        ] {
            assert!(parse_address("address", accepted).is_ok(), "{accepted}");
        }
        for rejected in [
            "http://vault.example",
            "vault.example:8200",
            "https://u:hidden@vault.example",
            "",
        ] {
            let error = parse_address("address", rejected).unwrap_err();
            assert!(
                error.starts_with("address: ") && !error.contains("hidden"),
                "{error}"
            );
        }
    }

    #[test]
    fn only_32_bytes_are_a_key() {
        let key = Key::random();
        assert!(decode_key(encode_key(&key).to_string()) == Some(key));
        for length in [0, 31, 33, 1_000] {
            assert!(decode_key(STANDARD.encode(vec![7; length])).is_none());
        }
    }
}
