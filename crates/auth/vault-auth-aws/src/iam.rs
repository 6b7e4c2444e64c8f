//! Looks up users and roles in IAM, with the mount's identity or with a role that it assumes in their account.

use crate::{
    accounts::AccountRole,
    arn::IamArn,
    config::{Config, KEY_USE},
    metric_definitions,
    role::Role,
    sts::Principal,
};
use conclave_api::AppState;
use conclave_aws_client::{AwsClient, IamIdentity, SessionPolicies};
use conclave_service::mounts::LocatedMount;
use conclave_vault::errors::{VaultError, invalid};
use futures::future::try_join_all;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

const SESSION_NAME: &str = "conclave-auth";
/// The shortest that STS allows.
const SESSION_TTL: Duration = Duration::from_secs(15 * 60);
const CONCURRENT_LOOKUPS: usize = 8;
const CACHE_ENTRIES_MAX: usize = 4096;
/// A role's path never changes. This limits how long the cache hides that the mount can no longer read an account.
const CACHE_TTL: Duration = Duration::from_secs(10 * 60);

/// The full ARNs that this node has looked up for a mount.
#[derive(Default)]
struct ArnCache(Mutex<HashMap<CacheKey, (String, Instant)>>);

/// Everything that the result of a lookup depends on. Names repeat across accounts, so a name alone would let one account's
/// role pass for another's.
#[derive(PartialEq, Eq, Hash)]
struct CacheKey {
    /// It includes the partition and the account.
    canonical_arn: String,
    unique_id: String,
    account_role: Option<Arc<AccountRole>>,
    access_key: String,
    iam_endpoint: String,
}

impl ArnCache {
    fn get(&self, key: &CacheKey) -> Option<String> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (arn, stored_at) = entries.get(key)?;
        (stored_at.elapsed() < CACHE_TTL).then(|| arn.clone())
    }

    fn insert(&self, key: CacheKey, arn: String) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= CACHE_ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key, (arn, Instant::now()));
    }
}

/// IAM, as one mount sees it.
pub(crate) struct Iam<'a> {
    app: &'a AppState,
    mount: &'a Arc<LocatedMount>,
    config: &'a Config<'a>,
}

impl<'a> Iam<'a> {
    pub(crate) fn new(app: &'a AppState, mount: &'a Arc<LocatedMount>, config: &'a Config<'a>) -> Self {
        Self { app, mount, config }
    }

    /// The unique IDs of a role's ARNs without a wildcard, in their order.
    pub(crate) async fn unique_ids(&self, role: &Role) -> Result<Vec<String>, VaultError> {
        let unresolved = |arn: &str, reason: &str| {
            invalid(format!("unable to resolve ARN {arn:?} to internal ID: {reason}"))
        };
        let mut arns = Vec::new();
        for arn in role.exact_arns() {
            arns.push(
                IamArn::parse(arn)
                    .ok_or_else(|| unresolved(arn, "it is not the ARN of an IAM user or role"))?,
            );
        }
        let Some(first_arn) = arns.first() else {
            return Ok(Vec::new());
        };
        let own_client = match self.config.client(KEY_USE).await {
            Err(error) if !self.config.has_credentials() => {
                let reason = format!(
                    "{}. Or bind the name, with resolve_aws_unique_ids=false",
                    error.message()
                );
                return Err(unresolved(&first_arn.canonical(), &reason));
            }
            client => client?,
        };
        let mut clients = HashMap::new();
        for IamArn { account, .. } in &arns {
            if !clients.contains_key(account) {
                let account_role = AccountRole::find(self.app, self.mount, account).await?;
                clients.insert(
                    account,
                    client_for_account(&own_client, account_role.as_deref()).await?,
                );
            }
        }
        let mut unique_ids = Vec::new();
        for chunk in arns.chunks(CONCURRENT_LOOKUPS) {
            let lookups: Vec<_> = chunk
                .iter()
                .map(|arn| look_up(&clients[&arn.account], arn))
                .collect();
            for (arn, identity) in chunk.iter().zip(try_join_all(lookups).await?) {
                let Some(identity) = identity else {
                    let reason = format!(
                        "it does not exist, or it is in another account than the mount's credentials and needs config/sts/{}",
                        arn.account
                    );
                    return Err(unresolved(&arn.canonical(), &reason));
                };
                unique_ids.push(identity.unique_id);
            }
        }
        Ok(unique_ids)
    }

    /// A principal's ARN with its path. `None`: the mount does not find this very principal in its account.
    pub(crate) async fn full_arn(
        &self,
        principal: &Principal,
        deadline: Instant,
    ) -> Result<Option<String>, VaultError> {
        let (cache, settings) = (
            self.app.mount_states.get::<ArnCache>(self.mount),
            &self.config.settings.client,
        );
        let key = CacheKey {
            canonical_arn: principal.arn.canonical(),
            unique_id: principal.unique_id.clone(),
            account_role: AccountRole::find(self.app, self.mount, &principal.arn.account).await?,
            access_key: settings.access_key.clone(),
            iam_endpoint: settings.iam_endpoint.clone(),
        };
        if let Some(arn) = cache.get(&key) {
            return Ok(Some(arn));
        }
        let own_client = AwsClient {
            deadline,
            ..self.config.client(KEY_USE).await?
        };
        let client = client_for_account(&own_client, key.account_role.as_deref()).await?;
        let identity = look_up(&client, &principal.arn).await?;
        let arn = identity
            .filter(|identity| identity.unique_id == principal.unique_id)
            .map(|identity| identity.arn);
        if let Some(arn) = &arn {
            cache.insert(key, arn.clone());
        }
        Ok(arn)
    }
}

/// The session is not cached, so it cannot be used for another account.
async fn client_for_account(
    own_client: &AwsClient,
    account_role: Option<&AccountRole>,
) -> Result<AwsClient, VaultError> {
    let Some(AccountRole { arn, external_id }) = account_role else {
        return Ok(own_client.clone());
    };
    let (tags, policies) = (BTreeMap::new(), SessionPolicies::default());
    let session = own_client.assume_role((arn, SESSION_NAME), external_id, &tags, &policies, SESSION_TTL);
    Ok(own_client.with_session(&session.await?))
}

/// IAM looks a name up in the client's account, so a result from another account than the ARN's is a different principal.
async fn look_up(client: &AwsClient, arn: &IamArn) -> Result<Option<IamIdentity>, VaultError> {
    metric_definitions::count_lookup();
    let identity = client.principal(arn.kind, &arn.name).await?;
    Ok(identity.filter(|identity| identity.arn.starts_with(&arn.kind_prefix())))
}
