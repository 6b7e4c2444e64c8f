//! Accounts: creation with or without a binding, changes, deactivation and key changes.

use super::{
    config::BindingPolicy,
    request::{Request, check_usable},
    response::{AcmeError, located},
    stored::{Account, AccountStatus, Binding, KeyOwner, UnusedBinding, named, new_id},
};
use conclave_acme::{
    AccountKey, BindingProof, Problem, ProblemType, RateLimit, SharedLimit,
    messages::{self, AccountUpdate, NewAccount},
};
use conclave_api::ApiResponse;
use conclave_certificates::{Batch, Item, Snapshot};
use conclave_service::operations::OperationError;
use hyper::StatusCode;
use serde_json::{Value, json};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// How long an account without a binding lasts if it never orders a certificate.
const UNUSED_LIFETIME_MS: u64 = 30 * DAY_MS;
/// How long it lasts after its last certificate can have expired.
const IDLE_LIFETIME_MS: u64 = 365 * DAY_MS;

pub(super) async fn create(request: &Request<'_>) -> Result<ApiResponse, AcmeError> {
    let directory = request.directory;
    if request.has_account() {
        return Err(Problem::malformed("the JWS header needs the account's key in jwk, and no kid").into());
    }
    let message = NewAccount::parse(&request.payload)?;
    if let Some(owner) = key_owner(&request.snapshot, &directory.path, &request.key)?
        && let Some(account) = request
            .snapshot
            .item::<Account>(named(&owner.content.account_id))?
    {
        check_usable(directory, &account.content)?;
        return Ok(render(request, &account.name, &account.content));
    }
    if message.only_return_existing {
        return Err(ProblemType::AccountDoesNotExist
            .with("no account of this directory has this key")
            .into());
    }
    let mut batch = request.batch();
    let binding_jws = message.binding.as_ref().map(|proof| proof.jws.clone());
    let binding = match message.binding {
        Some(proof) => Some(spend_binding(request, proof, &mut batch)?),
        None if directory.config.binding_policy == BindingPolicy::Optional => None,
        None => {
            let detail = format!(
                "an account needs a binding, which an operator creates at {}/new-eab",
                directory.path
            );
            return Err(ProblemType::ExternalAccountRequired.with(detail).into());
        }
    };
    directory.limit(RateLimit::Accounts)?;
    let limit = SharedLimit {
        key: "accounts_per_mount",
        total: directory.call.app.acme.accounts_per_mount,
        is_bound: binding.is_some(),
    };
    directory.check_capacity::<Account>(limit).await?;
    directory.limit_unless_bound(binding.is_some())?;

    let (id, lifetime_ms) = (new_id(), binding.is_none().then_some(UNUSED_LIFETIME_MS));
    // The exposure report recognizes the first sentence.
    batch.audit(match &binding {
        Some(binding) => format!("ACME account {id} created with the binding key {}", binding.id),
        None => format!("ACME account {id} created without a binding"),
    });
    let account = Account {
        directory: directory.path.clone(),
        key: request.key.clone(),
        contacts: message.contacts,
        status: AccountStatus::Valid,
        revoked_ms: None,
        binding,
    };
    batch.create(named(&id), &account, lifetime_ms);
    claim_key(&mut batch, &id, &account, lifetime_ms);
    directory
        .store
        .commit(&request.caller_as(&id, Some(&account)), batch)
        .await?;
    let mut document = to_json(request, &account);
    if let Some(jws) = binding_jws {
        document["externalAccountBinding"] = jws;
    }
    Ok(located(
        StatusCode::CREATED,
        &document,
        &directory.account_url(&id),
    ))
}

fn spend_binding(
    request: &Request<'_>,
    proof: BindingProof,
    batch: &mut Batch,
) -> Result<Binding, AcmeError> {
    let binding = request.snapshot.item::<UnusedBinding>(named(&proof.key_id))?;
    let binding = binding.filter(|binding| binding.content.directory == request.directory.path);
    let binding = binding.ok_or_else(BindingProof::rejection)?;
    proof.verify(
        &binding.content.key,
        &request.key,
        &request.directory.request_url(),
    )?;
    batch.delete(&binding);
    Ok(Binding {
        id: binding.name.clone(),
        created_ms: binding.created_ms,
        creator: binding.content.creator.clone(),
    })
}

pub(super) async fn update(request: &Request<'_>, id: &str) -> Result<ApiResponse, AcmeError> {
    let (directory, item) = (request.directory, request.account()?);
    if item.name != id {
        return Err(Problem::unauthorized("the request is signed by another account").into());
    }
    let (message, mut account) = (AccountUpdate::parse(&request.payload)?, item.content.clone());
    // An account is deactivated only once, so no limit needs to keep a client from it.
    let change = if message.deactivates {
        account.status = AccountStatus::Deactivated;
        "deactivated"
    } else if let Some(contacts) = message.contacts.filter(|contacts| *contacts != account.contacts) {
        directory.limit(RateLimit::Accounts)?;
        directory.limit_unless_bound(account.binding.is_some())?;
        account.contacts = contacts;
        "changed its contacts"
    } else {
        return Ok(render(request, id, &account));
    };
    let mut batch = request.batch();
    batch.replace(item, &account);
    batch.audit(format!("ACME account {id} {change}"));
    directory.store.commit(&request.caller()?, batch).await?;
    Ok(render(request, id, &account))
}

pub(super) async fn change_key(request: &Request<'_>) -> Result<ApiResponse, AcmeError> {
    let (directory, item, snapshot) = (request.directory, request.account()?, &request.snapshot);
    let (url, account_url) = (directory.request_url(), directory.account_url(&item.name));
    let key = messages::new_key(&request.payload, &url, &account_url, &request.key)?;
    if let Some(owner) = key_owner(snapshot, &directory.path, &key)? {
        return Err(AcmeError::KeyInUse(
            directory.account_url(&owner.content.account_id),
        ));
    }
    directory.limit(RateLimit::Accounts)?;
    directory.limit_unless_bound(item.content.binding.is_some())?;
    let account = Account {
        key,
        ..item.content.clone()
    };
    let mut batch = request.batch();
    batch.replace(item, &account);
    if let Some(owner) = key_owner(snapshot, &directory.path, &request.key)? {
        batch.delete(&owner);
    }
    let lifetime_ms = item
        .expires_ms
        .map(|expires_ms| expires_ms.saturating_sub(snapshot.now_ms()).max(1));
    claim_key(&mut batch, &item.name, &account, lifetime_ms);
    batch.audit(format!("ACME account {} changed its key", item.name));
    directory.store.commit(&request.caller()?, batch).await?;
    Ok(render(request, &item.name, &account))
}

/// Extends the life of an account without a binding, which is about to get a certificate.
pub(super) fn extend_lifetime(
    request: &Request<'_>,
    snapshot: &Snapshot,
    batch: &mut Batch,
) -> Result<(), AcmeError> {
    let lifetime_ms = request
        .directory
        .config
        .max_ttl_ms
        .saturating_add(IDLE_LIFETIME_MS);
    let is_due = |expires_ms: u64| expires_ms.saturating_sub(snapshot.now_ms()) < lifetime_ms - DAY_MS;
    if let Some(account) = snapshot.item::<Account>(named(&request.account()?.name))?
        && account.expires_ms.is_some_and(is_due)
        && let Some(owner) = key_owner(snapshot, &account.content.directory, &account.content.key)?
    {
        batch.renew(&account, lifetime_ms);
        batch.renew(&owner, lifetime_ms);
    }
    Ok(())
}

fn key_owner(
    snapshot: &Snapshot,
    directory: &str,
    key: &AccountKey,
) -> Result<Option<Item<KeyOwner>>, OperationError> {
    snapshot.item(named(&KeyOwner::name(directory, key)))
}

fn claim_key(batch: &mut Batch, id: &str, account: &Account, lifetime_ms: Option<u64>) {
    let owner = KeyOwner {
        account_id: id.to_owned(),
    };
    batch.create(
        named(&KeyOwner::name(&account.directory, &account.key)),
        &owner,
        lifetime_ms,
    );
}

fn render(request: &Request<'_>, id: &str, account: &Account) -> ApiResponse {
    located(
        StatusCode::OK,
        &to_json(request, account),
        &request.directory.account_url(id),
    )
}

fn to_json(request: &Request<'_>, account: &Account) -> Value {
    json!({"status": account.status, "contact": account.contacts, "orders": request.directory.url("orders")})
}
