//! Creates, updates and deletes Tailscale keys, OAuth clients and access tokens. A key and its trace change
//! in one command.

use super::{
    Allowed, Anchor, ApiKey, Granted, Kept, Lease, Leases, Names, NewLease, OauthClient, TailnetPrefix,
    change::{MAX_ATTEMPTS, about, unexpected_answer},
    content,
    key_trace::{KeyTrace, KnownKey},
};
use crate::operations::{Call, Caller, OperationError};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Done, Operation, Outcome, Refusal, Step},
    model::{Action, LeaseId},
};
use conclave_proto::tailnet_rights::TailnetRights;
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
    pub rights: TailnetRights,
}

impl Kept for AccessToken {
    const KIND: &'static str = "access token";
    const IS_REMEMBERED: bool = true;
}

impl AccessToken {
    /// The TTL of an access token.
    pub const LIFETIME: Duration = Duration::from_secs(60 * 60);
}

/// One step of a command: its audited action, its audit text and its operation.
type PlannedStep = (Action, String, Operation);

impl Leases {
    /// Creates a key that expires after `lifetime`. A single-use auth key ends earlier, when it is used.
    pub async fn make_key(
        &self,
        caller: &Caller,
        key: ApiKey,
        lifetime: Duration,
        deadline: Instant,
    ) -> Result<Granted<ApiKey>, OperationError> {
        self.check_room_for_key(deadline).await?;
        let prefix = key.allows.tailnet_prefix().unwrap_or(TailnetPrefix::Api);
        let names = ApiKey::tailnet_names(prefix);
        let uses = match &key.allows {
            Allowed::Machines(enrols) if !enrols.reusable => Some(1),
            _ => None,
        };
        let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        let (trace, its_names) = (KeyTrace::beside(&key, lifetime_ms), KeyTrace::names(&names));
        let new = NewLease {
            parent: None,
            lifetime_ms: Some(lifetime_ms),
            last_ms: Some(lifetime_ms),
            uses,
            content: key,
        };
        let root = NamespacePath::root();
        // Each step has its own audit subject.
        let call = self.call(caller, Action::Grant, ApiKey::KIND, deadline).await?;
        let plan = || {
            let (_, granting) = self.granting(&call.keyring, &root, &names, &new);
            let (_, tracing) = self.granting(&call.keyring, &root, &its_names, &trace);
            Ok(vec![
                (Action::Grant, about::<ApiKey>(&names.handle), granting),
                (Action::Grant, about::<KeyTrace>(&names.handle), tracing),
            ])
        };
        let (answers, time_ms) = self.apply_plan(&call, plan).await?;
        let id = LeaseId(call.keyring.lease_id(names.bearer.as_bytes()));
        let ends_ms = ends(answers.first())?;
        Ok(Granted::new(id, names, new, (time_ms, ends_ms)))
    }

    /// Creates an OAuth client, which is valid until it is deleted.
    pub async fn make_client(
        &self,
        caller: &Caller,
        (owner, description): (Option<String>, String),
        rights: TailnetRights,
        deadline: Instant,
    ) -> Result<Granted<ApiKey>, OperationError> {
        self.check_room_for_key(deadline).await?;
        let (names, its_tokens) = (ApiKey::tailnet_names(TailnetPrefix::Client), Names::random(""));
        // Each step has its own audit subject.
        let call = self.call(caller, Action::Grant, ApiKey::KIND, deadline).await?;
        let id_of = |names: &Names| LeaseId(call.keyring.lease_id(names.bearer.as_bytes()));
        let tokens = id_of(&its_tokens);
        let new = without_expiry(
            None,
            ApiKey {
                owner,
                description,
                allows: Allowed::Client(OauthClient { rights, tokens }),
            },
        );
        let (id, root) = (id_of(&names), NamespacePath::root());
        let plan = || {
            let (_, granting) = self.granting(&call.keyring, &root, &names, &new);
            Ok(vec![
                (Action::Grant, about::<ApiKey>(&names.handle), granting),
                self.anchoring_tokens(&call, id, &names.handle, &its_tokens),
            ])
        };
        let (_, time_ms) = self.apply_plan(&call, plan).await?;
        Ok(Granted::new(id, names, new, (time_ms, None)))
    }

    /// Updates an OAuth client's description and permissions, and revokes its tokens.
    ///
    /// # Errors
    /// `NotFound`: the lease is no longer valid, or is not an OAuth client.
    pub async fn change_client(
        &self,
        caller: &Caller,
        client: &Lease<ApiKey>,
        (description, rights): (String, TailnetRights),
        deadline: Instant,
    ) -> Result<Lease<ApiKey>, OperationError> {
        let Allowed::Client(former) = &client.content.allows else {
            return Err(OperationError::NotFound);
        };
        let (handle, its_tokens) = (&*client.handle, Names::random(""));
        // Each step has its own audit subject.
        let call = self.call(caller, Action::Refill, ApiKey::KIND, deadline).await?;
        let tokens = LeaseId(call.keyring.lease_id(its_tokens.bearer.as_bytes()));
        let key = ApiKey {
            owner: client.content.owner.clone(),
            description,
            allows: Allowed::Client(OauthClient { rights, tokens }),
        };
        let plan = || {
            let view = self.cluster.view();
            let seen = view.lease(client.id, view.time_ms())?;
            let seen = seen
                .filter(|seen| seen.is_living)
                .ok_or(OperationError::NotFound)?;
            let refilling = content::refilling(&call.keyring, &seen, handle, &key);
            let ending = Operation::Revoke {
                lease: former.tokens,
                release: false,
            };
            Ok(vec![
                (Action::Refill, about::<ApiKey>(handle), refilling),
                (Action::Revoke, its_tokens_of(handle), ending),
                self.anchoring_tokens(&call, client.id, handle, &its_tokens),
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
        rights: TailnetRights,
        deadline: Instant,
    ) -> Result<Granted<AccessToken>, OperationError> {
        self.shares_of_tokens
            .take(client, self.keys_max, AccessToken::LIFETIME)?;
        let made = self.grant_access_token(caller, (client, tokens), rights, deadline);
        let made = made.await;
        if made.is_err() {
            self.shares_of_tokens.give_back(client);
        }
        made
    }

    async fn grant_access_token(
        &self,
        caller: &Caller,
        (client, tokens): (&str, LeaseId),
        rights: TailnetRights,
        deadline: Instant,
    ) -> Result<Granted<AccessToken>, OperationError> {
        let most = (self.keys_max, "valid access tokens");
        self.check_room_for::<AccessToken>(&self.room_for_tokens, most, deadline)
            .await?;
        let names = ApiKey::tailnet_names(TailnetPrefix::Api);
        let lifetime_ms = AccessToken::LIFETIME.as_secs() * 1_000;
        let new = NewLease {
            parent: Some(tokens),
            lifetime_ms: Some(lifetime_ms),
            last_ms: Some(lifetime_ms),
            uses: None,
            content: AccessToken {
                client: client.to_owned(),
                rights,
            },
        };
        let root = NamespacePath::root();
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
        let call = self.call(caller, Action::Revoke, ApiKey::KIND, deadline).await?;
        let plan = || {
            let view = self.cluster.view();
            let lease = match &key.living {
                Some(key) => view.lease(key.id, view.time_ms())?,
                None => None,
            };
            // It may have expired or been deleted since the lookup.
            let lease = lease.filter(|lease| lease.is_living).map(|lease| lease.lease);
            let revoking = lease.map(|lease| {
                let release = false;
                let revoking = Operation::Revoke { lease, release };
                (Action::Revoke, about::<ApiKey>(&key.id), revoking)
            });
            let traced = self.tracing(&call.keyring, key)?.into_iter().map(|operation| {
                let action = match operation {
                    Operation::Refill { .. } => Action::Refill,
                    Operation::Renew { .. } => Action::Renew,
                    _ => Action::Grant,
                };
                (action, about::<KeyTrace>(&key.id), operation)
            });
            Ok(revoking.into_iter().chain(traced).collect())
        };
        self.apply_plan(&call, plan).await.map(drop)
    }

    /// Builds the step that grants the parent lease of a client's future tokens.
    fn anchoring_tokens(&self, call: &Call<'_>, client: LeaseId, handle: &str, names: &Names) -> PlannedStep {
        let anchor = without_expiry(Some(client), Anchor {});
        let (_, granting) = self.granting(&call.keyring, &NamespacePath::root(), names, &anchor);
        (Action::Grant, its_tokens_of(handle), granting)
    }

    /// Applies the planned steps atomically, and plans again after a conflict. Also returns the state time in
    /// milliseconds.
    async fn apply_plan(
        &self,
        call: &Call<'_>,
        plan: impl Fn() -> Result<Vec<PlannedStep>, OperationError>,
    ) -> Result<(Vec<Done>, u64), OperationError> {
        for _ in 0..MAX_ATTEMPTS {
            let planned = plan()?;
            let steps = planned.into_iter().map(|(action, what, operation)| -> Step {
                call.step_about(Subject::Other(&what), action, operation)
            });
            let answer = call.propose_steps(steps.collect()).await?;
            match answer.outcome {
                Outcome::Done(answers) => return Ok((answers, answer.time_ms)),
                Outcome::Refused {
                    refusal:
                        Refusal::Changed | Refusal::AlreadyExists | Refusal::NotFound | Refusal::LeaseEnded { .. },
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
fn its_tokens_of(client: &str) -> String {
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

fn ends(answer: Option<&Done>) -> Result<Option<u64>, OperationError> {
    match answer {
        Some(Done::Until { ends_ms }) => Ok(*ends_ms),
        _ => Err(unexpected_answer()),
    }
}
