//! Issues STS credentials. They cannot be revoked, so their leases have no effect and only record who obtained them.

use super::Issuance;
use crate::{
    names::NameKind,
    roles::{CredentialType, Role},
};
use conclave_api::ApiResponse;
use conclave_aws_client::{AwsClient, SecretText, SessionPolicies, target_error};
use conclave_vault::{
    errors::{VaultError, invalid},
    times::format_duration,
    tokens::MountTtls,
};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

const TTL_MIN: Duration = Duration::from_secs(15 * 60);
const DEFAULT_TTL: Duration = Duration::from_secs(3_600);
/// The limits of STS. An IAM role can have a lower one.
const ROLE_TTL_MAX: Duration = Duration::from_secs(12 * 3_600);
const USER_TTL_MAX: Duration = Duration::from_secs(36 * 3_600);

#[derive(Serialize)]
struct SessionResponse<'a> {
    access_key: &'a str,
    secret_key: &'a SecretText,
    session_token: &'a SecretText,
    /// The former name of `session_token`.
    security_token: &'a SecretText,
    #[serde(skip_serializing_if = "Option::is_none")]
    arn: Option<&'a str>,
    ttl: u64,
    expiration: String,
}

impl Issuance<'_> {
    pub(super) async fn issue_session(
        mut self,
        credential_type: CredentialType,
    ) -> Result<ApiResponse, VaultError> {
        let ttl = self.session_ttl(credential_type).await?;
        let (role, request, client) = (self.role, &self.request, self.root.client("issue").await?);
        let (session, owner) = match credential_type {
            CredentialType::AssumedRole => {
                let name = match request.session_name.as_str() {
                    "" => self.generate_name(NameKind::Iam)?,
                    name => name.to_owned(),
                };
                let (policies, arn) = (session_policies(&client, role).await?, request.role_arn.as_str());
                let session = client.assume_role(
                    (arn, &name),
                    &role.external_id,
                    &role.session_tags,
                    &policies,
                    ttl,
                );
                (session.await?, format!("session {name} of {arn}"))
            }
            CredentialType::FederationToken => {
                let (name, policies) = (
                    self.generate_name(NameKind::Sts)?,
                    session_policies(&client, role).await?,
                );
                if policies.is_empty() {
                    return Err(invalid(
                        "a role with credential_type federation_token needs policy_arns, policy_document or iam_groups",
                    ));
                }
                (
                    client.federation_token(&name, &policies, ttl).await?,
                    format!("federated user {name}"),
                )
            }
            CredentialType::SessionToken => {
                let session = client.session_token(&role.mfa_serial_number, &request.mfa_code, ttl);
                (session.await?, "the mount's own IAM user".to_owned())
            }
            CredentialType::IamUser => return Err(invalid("an IAM user is not an STS session")),
        };
        // AWS can shorten a session without an error.
        let remaining =
            Duration::try_from(session.expiration.duration_since(Timestamp::now())).unwrap_or_default();
        let ttl = Duration::from_secs(remaining.min(ttl).as_secs().max(1));
        // CloudTrail has the key's ID too.
        let account = format!("STS key {} for {owner}", session.key.id);
        let mut lease = conclave_effects::issue_without_effect(self.call, &account, ttl).await?;
        lease.warnings.extend(self.request.warnings);
        let data = SessionResponse {
            access_key: &session.key.id,
            secret_key: &session.key.secret,
            session_token: &session.token,
            security_token: &session.token,
            arn: session.arn.as_deref(),
            ttl: ttl.as_secs(),
            expiration: format!("{:.0}", session.expiration),
        };
        Ok(lease.response(self.call, &data))
    }

    /// The TTL to request from STS. Adds a warning if it is capped.
    async fn session_ttl(&mut self, credential_type: CredentialType) -> Result<Duration, VaultError> {
        let (address, role) = (&self.call.address, self.role);
        let accessor = Some(address.mounted.mount.accessor.as_str());
        let (mount_ttls, _) = MountTtls::current(&self.call.app, &address.namespace, accessor).await?;
        let setting = |ttl_ms| Some(Duration::from_millis(ttl_ms)).filter(|ttl| !ttl.is_zero());
        let sts_max = if credential_type == CredentialType::AssumedRole {
            ROLE_TTL_MAX
        } else {
            USER_TTL_MAX
        };
        let max_ttl = setting(role.max_sts_ttl_ms)
            .unwrap_or(sts_max)
            .min(sts_max)
            .min(mount_ttls.max);
        let requested_ttl = self.request.ttl.or(setting(role.default_sts_ttl_ms));
        if requested_ttl.is_some_and(|ttl| ttl > max_ttl) {
            let max_ttl = format_duration(max_ttl);
            self.request.warnings.push(format!(
                "The TTL is capped at {max_ttl}, the maximum of the role, the mount or STS."
            ));
        }
        match requested_ttl.unwrap_or(DEFAULT_TTL).min(max_ttl) {
            ttl if ttl < TTL_MIN => Err(invalid(format!(
                "STS credentials are valid for at least 15 minutes, but the request, the role or the mount allows only {}",
                format_duration(ttl)
            ))),
            ttl => Ok(ttl),
        }
    }
}

/// The role's policies and those of its groups. STS takes one document, so the inline policies are merged.
async fn session_policies(client: &AwsClient, role: &Role) -> Result<SessionPolicies, VaultError> {
    let mut policies = SessionPolicies {
        document: role.policy_document.clone(),
        arns: role.policy_arns.clone(),
    };
    let mut documents = Vec::new();
    for group in &role.iam_groups {
        policies.arns.extend(client.group_policy_arns(group).await?);
        documents.extend(client.group_policy_documents(group).await?);
    }
    policies.arns.sort_unstable();
    policies.arns.dedup();
    if !documents.is_empty() {
        documents.extend(Some(policies.document).filter(|document| !document.is_empty()));
        let malformed =
            || target_error("a policy of the role or of its iam_groups has no valid Statement".to_owned());
        policies.document = merge(&documents).ok_or_else(malformed)?;
    }
    // A session without policies has all the permissions of the IAM role.
    if policies.is_empty() && !role.iam_groups.is_empty() {
        return Err(invalid(
            "the role's iam_groups have no policies, so they would not limit the session",
        ));
    }
    Ok(policies)
}

fn merge(documents: &[String]) -> Option<String> {
    let mut statements = Vec::new();
    for document in documents {
        match serde_json::from_str::<Value>(document)
            .ok()?
            .get_mut("Statement")?
            .take()
        {
            Value::Array(list) => statements.extend(list),
            statement => statements.push(statement),
        }
    }
    for statement in &mut statements {
        // A statement's ID is optional, and must be unique.
        statement.as_object_mut()?.remove("Sid");
    }
    Some(json!({"Version": "2012-10-17", "Statement": statements}).to_string())
}
