//! The actions of STS.

use crate::{
    AccessKey, AwsClient, AwsError, Endpoint, SecretText,
    client::{Query, describe_failure, parse_response},
};
use bytes::Bytes;
use conclave_connector::HttpClient;
use jiff::Timestamp;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Temporary credentials. They cannot be revoked.
pub struct Session {
    pub key: AccessKey,
    pub token: SecretText,
    pub expiration: Timestamp,
    /// The ARN of an assumed role's session.
    pub arn: Option<String>,
}

/// Who signed a `GetCallerIdentity` request.
pub struct CallerIdentity {
    pub arn: String,
    pub account: String,
    /// The unique ID. That of a role is followed by a colon and the session's name.
    pub user_id: String,
}

impl CallerIdentity {
    const ACTION: &str = "GetCallerIdentity";
    /// AWS's has under 1 KiB, and its errors a few.
    const RESPONSE_BYTES_MAX: usize = 16 << 10;

    /// Sends a request that someone else has signed, once. The caller must have checked that it is for this action.
    pub async fn from_signed_request(
        http: &HttpClient,
        endpoint: &Endpoint,
        request: http::Request<Bytes>,
        deadline: Instant,
    ) -> Result<Self, AwsError> {
        let response = http.send(request, Self::RESPONSE_BYTES_MAX, deadline).await;
        let response = response.map_err(|error| {
            AwsError::Unavailable(describe_failure(endpoint, Self::ACTION, &error.to_string()))
        })?;
        let result = parse_response(endpoint, Self::ACTION, &response)?;
        Ok(Self {
            arn: result.only_text("Arn")?.to_owned(),
            account: result.only_text("Account")?.to_owned(),
            user_id: result.only_text("UserId")?.to_owned(),
        })
    }
}

/// The policies that limit a session.
#[derive(Default)]
pub struct SessionPolicies {
    /// Empty if there is none.
    pub document: String,
    pub arns: Vec<String>,
}

impl SessionPolicies {
    pub fn is_empty(&self) -> bool {
        self.document.is_empty() && self.arns.is_empty()
    }

    fn add_to(&self, mut query: Query) -> Query {
        for (number, arn) in (1..).zip(&self.arns) {
            query = query.with(&format!("PolicyArns.member.{number}.arn"), arn);
        }
        query.with("Policy", &self.document)
    }
}

impl AwsClient {
    pub async fn caller_arn(&self) -> Result<String, AwsError> {
        let result = self.call(&self.sts, &Query::new("GetCallerIdentity")).await?;
        Ok(result.text("Arn")?.to_owned())
    }

    pub async fn assume_role(
        &self,
        (role_arn, session_name): (&str, &str),
        external_id: &str,
        tags: &BTreeMap<String, String>,
        policies: &SessionPolicies,
        ttl: Duration,
    ) -> Result<Session, AwsError> {
        let query = Query::new("AssumeRole")
            .with("RoleArn", role_arn)
            .with("RoleSessionName", session_name)
            .with("ExternalId", external_id)
            .with_tags(tags);
        self.session(policies.add_to(query), ttl).await
    }

    pub async fn federation_token(
        &self,
        name: &str,
        policies: &SessionPolicies,
        ttl: Duration,
    ) -> Result<Session, AwsError> {
        let query = Query::new("GetFederationToken").with("Name", name);
        self.session(policies.add_to(query), ttl).await
    }

    pub async fn session_token(
        &self,
        mfa_serial_number: &str,
        mfa_code: &str,
        ttl: Duration,
    ) -> Result<Session, AwsError> {
        let query = Query::new("GetSessionToken")
            .with("SerialNumber", mfa_serial_number)
            .with("TokenCode", mfa_code);
        self.session(query, ttl).await
    }

    async fn session(&self, query: Query, ttl: Duration) -> Result<Session, AwsError> {
        let query = query.with("DurationSeconds", &ttl.as_secs().to_string());
        let result = self.call(&self.sts, &query).await?;
        let invalid_time =
            |_| AwsError::OutcomeUnknown("AWS's response has an invalid Expiration".to_owned());
        Ok(Session {
            key: AccessKey::from_element(&result, "Credentials")?,
            token: SecretText(result.text("Credentials/SessionToken")?.to_owned()),
            expiration: result
                .text("Credentials/Expiration")?
                .parse()
                .map_err(invalid_time)?,
            arn: result.optional_text("AssumedRoleUser/Arn").map(str::to_owned),
        })
    }
}
