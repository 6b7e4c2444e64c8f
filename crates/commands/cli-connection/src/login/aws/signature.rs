//! Signs `GetCallerIdentity` with Signature Version 4. The signer of the nodes belongs to their S3 client, which is too
//! large for the standalone client.

use super::{AccessKey, sts_host};
use crate::CliError;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_types::plaintext;
use jiff::Timestamp;
use ring::{digest, hmac};
use serde::Serialize;
use std::collections::BTreeMap;
use zeroize::{Zeroize, Zeroizing};

const BODY: &str = "Action=GetCallerIdentity&Version=2011-06-15";
const CONTENT_TYPE: &str = "application/x-www-form-urlencoded; charset=utf-8";
/// The region of the global endpoint.
const GLOBAL_REGION: &str = "us-east-1";

/// The fields of a login request. All but the method are in base64.
#[derive(Serialize)]
pub(super) struct SignedRequest {
    iam_http_request_method: &'static str,
    iam_request_url: String,
    iam_request_body: String,
    iam_request_headers: String,
}

impl SignedRequest {
    pub(super) fn new(
        key: &AccessKey,
        region: Option<&str>,
        server_id: Option<&str>,
        now: Timestamp,
    ) -> Result<Self, CliError> {
        let (host, time) = (sts_host(region)?, now.strftime("%Y%m%dT%H%M%SZ").to_string());
        let mut headers = BTreeMap::from([
            ("content-type", CONTENT_TYPE),
            ("host", &host),
            ("x-amz-date", &time),
        ]);
        let session_token = key.session_token.as_ref().map(|token| token.as_str());
        headers.extend(session_token.map(|token| ("x-amz-security-token", token)));
        headers.extend(server_id.map(|id| ("x-vault-aws-iam-server-id", id)));
        let authorization = authorization(key, region.unwrap_or(GLOBAL_REGION), &time, &headers);
        headers.insert("authorization", &authorization);
        let headers: BTreeMap<&str, [&str; 1]> =
            headers.into_iter().map(|(name, value)| (name, [value])).collect();
        Ok(Self {
            iam_http_request_method: "POST",
            iam_request_url: STANDARD.encode(format!("https://{host}/")),
            iam_request_body: STANDARD.encode(BODY),
            iam_request_headers: STANDARD.encode(&*plaintext::json(&headers)),
        })
    }
}

impl Drop for SignedRequest {
    fn drop(&mut self) {
        self.iam_request_headers.zeroize();
    }
}

/// The `Authorization` header that signs all `headers`, whose names are in lowercase.
fn authorization(
    key: &AccessKey,
    region: &str,
    time: &str,
    headers: &BTreeMap<&str, &str>,
) -> Zeroizing<String> {
    let sha256 = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let mac = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let names = headers.keys().copied().collect::<Vec<_>>().join(";");
    let mut canonical_request = Zeroizing::new("POST\n/\n\n".to_owned());
    for (name, value) in headers {
        let words: Vec<&str> = value.split_ascii_whitespace().collect();
        canonical_request.extend([name, ":", &Zeroizing::new(words.join(" ")), "\n"]);
    }
    canonical_request.extend(["\n", &names, "\n", &sha256(BODY)]);

    let date = &time[..8];
    let scope = format!("{date}/{region}/sts/aws4_request");
    let mut signing_key = mac(
        Zeroizing::new(["AWS4", key.secret.as_str()].concat()).as_bytes(),
        date,
    );
    for part in [region, "sts", "aws4_request"] {
        signing_key = mac(signing_key.as_ref(), part);
    }
    let text = format!(
        "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
        sha256(&canonical_request)
    );
    Zeroizing::new(format!(
        "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={}",
        key.id,
        hex::encode(mac(signing_key.as_ref(), &text))
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected signatures are those of botocore's `SigV4Auth`.
    #[test]
    fn the_signature_equals_that_of_botocore() {
        let now = "2026-01-02T03:04:05Z".parse().unwrap();
        for (region, token, server_id, url, signature) in [
            (
                None,
                None,
                None,
                "https://sts.amazonaws.com/",
                "0b7f32eecf17d065dc45c94038ed269a6bfdda6c57adf26d330fa746cc4266b6",
            ),
            (
                Some("cn-north-1"),
                Some("to/ken=="),
                Some("two  words"),
                "https://sts.cn-north-1.amazonaws.com.cn/",
                "3cc9217ac7e56e6d7bfed3170251151524c0153d895cd845bbcfa1e2e94f848f",
            ),
        ] {
            let key = AccessKey::new("a test", "AKIDEXAMPLE", "secret", token).unwrap();
            let request = SignedRequest::new(&key, region, server_id, now).unwrap();
            assert_eq!(request.iam_request_url, STANDARD.encode(url));
            let headers = STANDARD.decode(&request.iam_request_headers).unwrap();
            let headers: serde_json::Value = serde_json::from_slice(&headers).unwrap();
            let authorization = headers["authorization"][0].as_str().unwrap();
            assert!(authorization.ends_with(signature), "{authorization}");
        }
    }
}
