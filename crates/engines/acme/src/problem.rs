//! Error documents (RFC 7807), with the types of RFC 8555, section 6.7.

use conclave_identity::jwt::Algorithm;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

/// A detail may quote the client's request, so its length is limited.
const DETAIL_CHARACTERS_MAX: usize = 512;

/// An error for the client. Orders store it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Problem {
    pub kind: ProblemType,
    pub detail: String,
    /// The HTTP status.
    pub status: u16,
    #[serde(skip)]
    pub retry_after: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProblemType {
    AccountDoesNotExist,
    AlreadyRevoked,
    #[serde(rename = "badCSR")]
    BadCsr,
    BadNonce,
    BadPublicKey,
    BadRevocationReason,
    BadSignatureAlgorithm,
    Connection,
    Dns,
    ExternalAccountRequired,
    IncorrectResponse,
    InvalidContact,
    Malformed,
    OrderNotReady,
    RateLimited,
    RejectedIdentifier,
    ServerInternal,
    Tls,
    Unauthorized,
    UnsupportedContact,
    UnsupportedIdentifier,
}

impl ProblemType {
    /// A problem of this type, with the type's usual status.
    pub fn with(self, detail: impl AsRef<str>) -> Problem {
        Problem {
            kind: self,
            detail: detail.as_ref().chars().take(DETAIL_CHARACTERS_MAX).collect(),
            status: match self {
                Self::Unauthorized | Self::OrderNotReady => 403,
                Self::RateLimited => 429,
                Self::ServerInternal => 500,
                _ => 400,
            },
            retry_after: None,
        }
    }

    /// The last part of the type's URN.
    pub fn name(self) -> String {
        json!(self).as_str().unwrap_or_default().to_owned()
    }
}

impl Problem {
    pub fn malformed(detail: impl AsRef<str>) -> Self {
        ProblemType::Malformed.with(detail)
    }

    pub fn unauthorized(detail: impl AsRef<str>) -> Self {
        ProblemType::Unauthorized.with(detail)
    }

    pub fn not_found(detail: impl AsRef<str>) -> Self {
        Self::malformed(detail).with_status(404)
    }

    pub fn rate_limited(detail: impl AsRef<str>, retry_after: Duration) -> Self {
        Self {
            retry_after: Some(retry_after),
            ..ProblemType::RateLimited.with(detail)
        }
    }

    pub fn with_status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// The document that the client gets.
    pub fn to_json(&self) -> Value {
        let mut document = json!({
            "type": format!("urn:ietf:params:acme:error:{}", self.kind.name()),
            "detail": self.detail,
            "status": self.status,
        });
        if self.kind == ProblemType::BadSignatureAlgorithm {
            document["algorithms"] = json!(Algorithm::ALL);
        }
        document
    }
}
