//! Creates, updates and deletes Tailscale keys, OAuth clients and access tokens. A key and its trace change
//! in one command.

use super::{
    Anchor, ApiKey, GrantedLease, KeyPermissions, Lease, LeaseContent, LeaseIdentifiers, LeaseSelector,
    Leases, NewLease, OauthClient, TailnetPrefix,
    audit_identity::{issuing, key_identity},
    change::{MAX_ATTEMPTS, audit_subject, unexpected_response},
    content,
    key_trace::{KeyTrace, KnownKey},
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Operation, Outcome, Step, StepRejection, StepResult},
    model::{Action, LeaseId},
};
use conclave_operations::operations::{Call, Caller, OperationError};
use conclave_proto::tailnet_permissions::TailnetPermissions;
use conclave_types::name::NamespacePath;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// An OAuth access token. It is presented like an API key.
#[derive(Clone, Serialize, Deserialize)]
pub struct AccessToken {
    /// The client ID.
    pub client: String,
    /// The token's permissions: at most those of its client.
    pub rights: TailnetPermissions,
    /// The client's description, for the audit log.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The client's owner, for the audit log. The token does not act for the owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_owner: Option<String>,
}

impl LeaseContent for AccessToken {
    const KIND: &'static str = "access token";
    const IS_REMEMBERED: bool = true;
}

impl AccessToken {
    /// The TTL of an access token.
    pub const LIFETIME: Duration = Duration::from_secs(60 * 60);
}

/// One step of a command: its audited action, its audit text and its operation.
type AuditedOperation = (Action, String, Operation);

impl Leases {
    /// Creates a key that expires after `lifetime`. A single-use auth key ends earlier, when it is used.
    pub async fn make_key(
        &self,
        caller: &Caller,
        key: ApiKey,
        lifetime: Duration,
        deadline: Instant,
    ) -> Result<GrantedLease<ApiKey>, OperationError> {
        self.check_key_capacity(deadline).await?;
        let prefix = key.allows.tailnet_prefix().unwrap_or(TailnetPrefix::Api);
        let names = ApiKey::tailnet_identifiers(prefix);
        let uses = match &key.allows {
            KeyPermissions::Machines(capabilities) if !capabilities.reusable => Some(1),
            _ => None,
        };
        let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        let (trace, trace_names) = (
            KeyTrace::for_key(&key, lifetime_ms),
            KeyTrace::identifiers(&names),
        );
        let new = NewLease {
            parent: None,
            lifetime_ms: Some(lifetime_ms),
            last_ms: Some(lifetime_ms),
            uses,
            content: key,
        };
        let root = NamespacePath::root();
        let issuer = issuing(caller, &new.content, &names);
        // Each step has its own audit subject.
        let call = self
            .begin_call(&issuer, Action::Grant, ApiKey::KIND, deadline)
            .await?;
        let plan = || {
            let (_, grant) = self.granting(&call.keyring, &root, &names, &new);
            let (_, tracing) = self.granting(&call.keyring, &root, &trace_names, &trace);
            Ok(vec![
                (Action::Grant, audit_subject::<ApiKey>(&names.handle), grant),
                (Action::Grant, audit_subject::<KeyTrace>(&names.handle), tracing),
            ])
        };
        let (results, time_ms) = self.apply_plan(&call, plan).await?;
        let id = LeaseId(call.keyring.lease_id(names.bearer.as_bytes()));
        let ends_ms = granted_expiry_ms(results.first())?;
        Ok(GrantedLease::new(id, names, new, (time_ms, ends_ms)))
    }

    /// Creates an OAuth client, which is valid until it is deleted.
    pub async fn make_client(
        &self,
        caller: &Caller,
        (owner, description): (Option<String>, String),
        permissions: TailnetPermissions,
        deadline: Instant,
    ) -> Result<GrantedLease<ApiKey>, OperationError> {
        self.check_key_capacity(deadline).await?;
        let (names, anchor_names) = (
            ApiKey::tailnet_identifiers(TailnetPrefix::Client),
            LeaseIdentifiers::random(""),
        );
        let keyring = self.sealer.keyring_by(deadline).await?;
        let lease_id = |names: &LeaseIdentifiers| LeaseId(keyring.lease_id(names.bearer.as_bytes()));
        let tokens = lease_id(&anchor_names);
        let new = without_expiry(
            None,
            ApiKey {
                owner,
                description,
                allows: KeyPermissions::Client(OauthClient {
                    rights: permissions,
                    tokens,
                }),
            },
        );
        let (id, root) = (lease_id(&names), NamespacePath::root());
        let issuer = issuing(caller, &new.content, &names);
        // Each step has its own audit subject.
        let call = self
            .begin_call(&issuer, Action::Grant, ApiKey::KIND, deadline)
            .await?;
        let plan = || {
            let (_, grant) = self.granting(&call.keyring, &root, &names, &new);
            Ok(vec![
                (Action::Grant, audit_subject::<ApiKey>(&names.handle), grant),
                self.token_anchor_step(&call, id, &names.handle, &anchor_names),
            ])
        };
        let (_, time_ms) = self.apply_plan(&call, plan).await?;
        Ok(GrantedLease::new(id, names, new, (time_ms, None)))
    }

    /// Updates an OAuth client's description and permissions, and revokes its tokens.
    ///
    /// # Errors
    /// `NotFound`: the lease is no longer valid, or is not an OAuth client.
    pub async fn change_client(
        &self,
        caller: &Caller,
        client: &Lease<ApiKey>,
        (description, permissions): (String, TailnetPermissions),
        deadline: Instant,
    ) -> Result<Lease<ApiKey>, OperationError> {
        let KeyPermissions::Client(old_client) = &client.content.allows else {
            return Err(OperationError::NotFound);
        };
        let (handle, anchor_names) = (&*client.handle, LeaseIdentifiers::random(""));
        // Each step has its own audit subject.
        let call = self
            .begin_call(caller, Action::Refill, ApiKey::KIND, deadline)
            .await?;
        let tokens = LeaseId(call.keyring.lease_id(anchor_names.bearer.as_bytes()));
        let key = ApiKey {
            owner: client.content.owner.clone(),
            description,
            allows: KeyPermissions::Client(OauthClient {
                rights: permissions,
                tokens,
            }),
        };
        let plan = || {
            let view = self.cluster.view();
            let lease_view = view.lease(client.id, view.time_ms())?;
            let lease_view = lease_view
                .filter(|lease_view| lease_view.is_living)
                .ok_or(OperationError::NotFound)?;
            let refill = content::replace_operation(&call.keyring, &lease_view, handle, &key);
            let revocation = Operation::Revoke {
                lease: old_client.tokens,
                release: false,
            };
            Ok(vec![
                (Action::Refill, audit_subject::<ApiKey>(handle), refill),
                (Action::Revoke, client_tokens_subject(handle), revocation),
                self.token_anchor_step(&call, client.id, handle, &anchor_names),
            ])
        };
        self.apply_plan(&call, plan).await?;
        Ok(Lease {
            content: key.into(),
            ..client.clone()
        })
    }

    /// Issues an access token to an OAuth client.
    ///
    /// # Errors
    /// `RateLimited`: the client has used its share for this hour. `NotFound`: it was deleted or updated.
    pub async fn make_token(
        &self,
        caller: &Caller,
        (client, tokens): (&str, LeaseId),
        permissions: TailnetPermissions,
        deadline: Instant,
    ) -> Result<GrantedLease<AccessToken>, OperationError> {
        self.shares_of_tokens
            .take(client, self.keys_max, AccessToken::LIFETIME)?;
        let token = self.grant_access_token(caller, (client, tokens), permissions, deadline);
        let token = token.await;
        if token.is_err() {
            self.shares_of_tokens.refund(client);
        }
        token
    }

    async fn grant_access_token(
        &self,
        caller: &Caller,
        (client, tokens): (&str, LeaseId),
        permissions: TailnetPermissions,
        deadline: Instant,
    ) -> Result<GrantedLease<AccessToken>, OperationError> {
        let limit = (self.keys_max, "valid access tokens");
        self.check_capacity::<AccessToken>(&self.room_for_tokens, limit, deadline)
            .await?;
        let names = ApiKey::tailnet_identifiers(TailnetPrefix::Api);
        let root = NamespacePath::root();
        let key = self
            .find::<ApiKey>(&root, LeaseSelector::Handle(client), 0, deadline)
            .await?;
        let key = key.map(|key| (key.content.description.clone(), key.content.owner.clone()));
        let (description, client_owner) = key.unwrap_or_default();
        let caller = &Caller {
            identity: Some(key_identity(
                &description,
                client_owner.as_deref(),
                &permissions.tags,
            )),
            ..caller.clone()
        };
        let lifetime_ms = AccessToken::LIFETIME.as_secs() * 1_000;
        let new = NewLease {
            parent: Some(tokens),
            lifetime_ms: Some(lifetime_ms),
            last_ms: Some(lifetime_ms),
            uses: None,
            content: AccessToken {
                client: client.to_owned(),
                rights: permissions,
                description,
                client_owner,
            },
        };
        self.grant_as(caller, Action::Grant, &root, names, new, deadline)
            .await
    }

    /// Deletes a key. One that has already expired is marked as deleted too. Once this returns, no node
    /// accepts the key.
    pub async fn delete_key(
        &self,
        caller: &Caller,
        key: &KnownKey,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        // Each step has its own audit subject.
        let call = self
            .begin_call(caller, Action::Revoke, ApiKey::KIND, deadline)
            .await?;
        let plan = || {
            let view = self.cluster.view();
            let lease = match &key.living {
                Some(key) => view.lease(key.id, view.time_ms())?,
                None => None,
            };
            // It may have expired or been deleted since the lookup.
            let lease = lease.filter(|lease| lease.is_living).map(|lease| lease.lease);
            let revocation = lease.map(|lease| {
                let release = false;
                let operation = Operation::Revoke { lease, release };
                (Action::Revoke, audit_subject::<ApiKey>(&key.id), operation)
            });
            let trace_updates =
                self.mark_deleted_operations(&call.keyring, key)?
                    .into_iter()
                    .map(|operation| {
                        let action = match operation {
                            Operation::Refill { .. } => Action::Refill,
                            Operation::Renew { .. } => Action::Renew,
                            _ => Action::Grant,
                        };
                        (action, audit_subject::<KeyTrace>(&key.id), operation)
                    });
            Ok(revocation.into_iter().chain(trace_updates).collect())
        };
        self.apply_plan(&call, plan).await.map(drop)
    }

    /// Builds the step that grants the parent lease of a client's future tokens.
    fn token_anchor_step(
        &self,
        call: &Call<'_>,
        client: LeaseId,
        handle: &str,
        names: &LeaseIdentifiers,
    ) -> AuditedOperation {
        let anchor = without_expiry(Some(client), Anchor {});
        let (_, grant) = self.granting(&call.keyring, &NamespacePath::root(), names, &anchor);
        (Action::Grant, client_tokens_subject(handle), grant)
    }

    /// Applies the planned steps atomically, and plans again after a conflict. Also returns the state time in
    /// milliseconds.
    async fn apply_plan(
        &self,
        call: &Call<'_>,
        plan: impl Fn() -> Result<Vec<AuditedOperation>, OperationError>,
    ) -> Result<(Vec<StepResult>, u64), OperationError> {
        for _ in 0..MAX_ATTEMPTS {
            let operations = plan()?;
            let steps = operations
                .into_iter()
                .map(|(action, subject, operation)| -> Step {
                    call.step_about(Subject::Other(&subject), action, operation)
                });
            let response = call.propose_steps(steps.collect()).await?;
            match response.outcome {
                Outcome::Done(results) => return Ok((results, response.time_ms)),
                Outcome::Refused {
                    refusal:
                        StepRejection::Changed
                        | StepRejection::AlreadyExists
                        | StepRejection::NotFound
                        | StepRejection::LeaseEnded { .. },
                    ..
                } => {
                    self.cluster.read_barrier(call.deadline).await?;
                }
                Outcome::Refused { refusal, .. } => return Err(refusal.into()),
            }
        }
        Err(OperationError::Changing)
    }
}

/// How audit entries name the tokens of a client.
fn client_tokens_subject(client: &str) -> String {
    format!("{}s of API key {client}", AccessToken::KIND)
}

fn without_expiry<T>(parent: Option<LeaseId>, content: T) -> NewLease<T> {
    NewLease {
        parent,
        lifetime_ms: None,
        last_ms: None,
        uses: None,
        content,
    }
}

fn granted_expiry_ms(step_result: Option<&StepResult>) -> Result<Option<u64>, OperationError> {
    match step_result {
        Some(StepResult::Until { ends_ms }) => Ok(*ends_ms),
        _ => Err(unexpected_response()),
    }
}
