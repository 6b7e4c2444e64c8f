//! The credentials that a person created for others or obtained, and that outlive their own tokens.
//!
//! Tokens, keys and devices record their creator. Secret IDs, wrapped responses and passwords do not, so only the audit log
//! leads to those.

use super::{
    acme::{self, AcmeCredential},
    activity,
    certificates::{self, IssuedCertificate},
    directory::Account,
    inquiry::{Inquiry, has_credential_ended},
    passwords::{self, UserPassword},
    secret_ids::{self, SecretId},
    tokens::{self, Holder, Token},
};
use crate::{Api, TaskError};
use conclave_proto::{
    identity::AuditIdentity,
    kinds::AuthKind,
    messages::{ApiKeyList, DeviceList, ErrorCode},
    mount_query::MountQuery,
    reports::{CredentialStatus, ExposureKind, ExposureRow},
    tasks::people::{CREATED_MAX, Credential, CredentialKind, LastUse},
};
use conclave_types::plural::counted;
use serde_json::{Value, json};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// The most secret IDs, and the most tokens, that are looked up one by one.
const LOOKUPS_MAX: usize = 500;
/// The most credentials whose last use is searched.
const LAST_USES_MAX: usize = 200;
const DEVICE_PAGES_MAX: usize = 200;

pub(super) struct CreatedCredential {
    pub credential: Credential,
    target: Target,
}

enum Target {
    /// A token or a wrapping token.
    Token(Box<Token>),
    SecretId(SecretId),
    Key(String),
    Device(String),
    Password(UserPassword),
    Acme(AcmeCredential),
    Certificate(IssuedCertificate),
}

/// What one person created.
pub(super) struct Inventory<'a> {
    inquiry: &'a Inquiry,
    account: &'a Account,
    /// The person's namespace, and those below it.
    namespaces: Vec<String>,
    /// The number of their own tokens that are valid.
    pub own_token_count: usize,
    /// The accessors of the tokens that need no lookup.
    seen_accessors: BTreeSet<String>,
    pub credentials: Vec<CreatedCredential>,
}

impl<'a> Inventory<'a> {
    /// `rows` are those of their exposure report.
    pub(super) async fn take(
        inquiry: &'a Inquiry,
        account: &'a Account,
        rows: &[ExposureRow],
    ) -> Result<Self, TaskError> {
        let mut inventory = Self {
            inquiry,
            account,
            namespaces: inquiry.namespaces_from(inquiry.api.namespace()).await?,
            own_token_count: 0,
            seen_accessors: BTreeSet::new(),
            credentials: Vec::new(),
        };
        inventory.add_tokens().await?;
        if !rows.is_empty() {
            inventory.add_audited_tokens(rows).await?;
            inventory.add_secret_ids(rows).await?;
            for password in passwords::known_to(inquiry, account, rows).await? {
                inventory.add(password.to_credential(), Target::Password(password));
            }
        }
        let valid_rows: Vec<_> = credential_rows(rows)
            .filter(|(_, row)| may_be_valid(row))
            .collect();
        let issuing_mounts = certificates::mounts(inquiry, account, rows).await?;
        for (credential, target) in acme::created_by(inquiry, account, &issuing_mounts, rows).await? {
            inventory.add(credential, Target::Acme(target));
        }
        for (credential, certificate) in
            certificates::obtained_by(inquiry, account, &issuing_mounts, &valid_rows).await?
        {
            inventory.add(credential, Target::Certificate(certificate));
        }
        if inquiry.can_operate("API keys, auth keys and devices") {
            let principals: BTreeSet<&str> = credential_rows(rows).map(|(name, _)| name).collect();
            inventory.add_keys(&principals).await?;
            inventory.add_devices(&principals).await?;
        }
        let credentials = &mut inventory.credentials;
        // The reports on two of their identities can lead to the same credential.
        let mut ids = BTreeSet::new();
        credentials.retain(|created| ids.insert(created.credential.id.clone()));
        credentials.sort_by_key(|created| (created.credential.kind, Reverse(created.credential.created_ms)));
        if credentials.len() > CREATED_MAX {
            let reason = format!(
                "{CREATED_MAX} of {} are listed; revoke some and repeat the task",
                credentials.len()
            );
            inquiry.note("Further credentials", &reason);
            credentials.truncate(CREATED_MAX);
        }
        for created in credentials.iter_mut().take(LAST_USES_MAX) {
            created.credential.last_use = created.last_use(inquiry).await?;
        }
        Ok(inventory)
    }

    /// The IDs of those that the caller may revoke. Offboarding does not require that permission.
    pub(super) async fn own_ssh_certificates(
        &self,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeSet<String>, TaskError> {
        let mut ids = BTreeSet::new();
        for CreatedCredential { credential, target } in &self.credentials {
            if let Target::Certificate(certificate) = target
                && certificate.is_own_ssh_login
            {
                if certificate.may_revoke(&self.inquiry.api).await? {
                    ids.insert(credential.id.clone());
                } else {
                    warnings.push(format!(
                        "{} stays valid, because you may not revoke it.",
                        credential.id
                    ));
                }
            }
        }
        Ok(ids)
    }

    fn add(&mut self, credential: Credential, target: Target) {
        self.credentials.push(CreatedCredential { credential, target });
    }

    async fn add_tokens(&mut self) -> Result<(), TaskError> {
        let (inquiry, holder, principals) = (
            self.inquiry,
            Holder::of_account(self.account),
            self.account.principals(),
        );
        let mut filter = holder.filter();
        filter.extend(principals.into_iter().map(|principal| ("creator", principal)));
        let (mut all_tokens, mut unattributed) = (Vec::new(), 0);
        for namespace in &self.namespaces {
            let found = tokens::search_namespace(inquiry, namespace, &filter).await?;
            unattributed += found.unattributed;
            all_tokens.extend(found.tokens);
        }
        if unattributed > 0 {
            let subject = format!("Who created {}", counted(unattributed, "token"));
            inquiry.note(
                &subject,
                "imported tokens and those of early releases record no creator",
            );
        }
        self.seen_accessors = all_tokens.iter().map(|token| token.accessor.clone()).collect();
        all_tokens.retain(|token| !token.is_temporary());
        let (own, others) = holder.partition(all_tokens);
        // The revocation cannot count the children in other namespaces, so neither does the plan.
        let is_local = |token: &&Token| token.namespace == inquiry.api.namespace();
        self.own_token_count = own.iter().filter(is_local).count();
        for token in others {
            // A child is revoked with its parent, so it cannot be kept or selected alone.
            if token
                .parent()
                .is_some_and(|parent| self.seen_accessors.contains(parent))
            {
                continue;
            }
            let mut credential = token.to_credential(CredentialKind::Token);
            if !token.identity.chain().any(|link| holder.is(link)) {
                let creator = token
                    .identity
                    .chain()
                    .last()
                    .and_then(|link| link.principal.as_deref());
                credential.caution = namesake_caution(self.account, creator.unwrap_or_default());
            }
            self.add(credential, Target::Token(Box::new(token)));
        }
        Ok(())
    }

    /// Adds wrapping tokens, and the tokens that they unwrapped or that descend from their secret IDs.
    async fn add_audited_tokens(&mut self, rows: &[ExposureRow]) -> Result<(), TaskError> {
        const SUBJECT: &str = "Share links, and tokens that they unwrapped";
        let mut lookups = 0;
        for (name, row) in credential_rows(rows) {
            let (kind, accessor) = match (
                name.strip_prefix("wrapped answer "),
                AuditIdentity::accessor_of(name),
            ) {
                (Some(accessor), _) => (CredentialKind::WrappingToken, accessor),
                (_, Some(accessor)) => (CredentialKind::Token, accessor),
                _ => continue,
            };
            if !may_be_valid(row) || !self.seen_accessors.insert(accessor.to_owned()) {
                continue;
            }
            lookups += 1;
            if lookups > LOOKUPS_MAX {
                self.inquiry
                    .note(SUBJECT, &format!("only {LOOKUPS_MAX} were looked up"));
                break;
            }
            let mut token = None;
            for namespace in &self.namespaces {
                let lookup = tokens::look_up(&self.inquiry.api.in_namespace(namespace), accessor).await;
                token = self.inquiry.tolerate(SUBJECT, lookup)?.flatten();
                if token.is_some() {
                    break;
                }
            }
            match token {
                Some(token) => self.add(token.to_credential(kind), Target::Token(Box::new(token))),
                None => self.inquiry.note(
                    SUBJECT,
                    &format!("{name} is not in this namespace or one below it"),
                ),
            }
        }
        Ok(())
    }

    /// Adds the secret IDs that are valid, or whose logins still have valid tokens.
    async fn add_secret_ids(&mut self, rows: &[ExposureRow]) -> Result<(), TaskError> {
        const SUBJECT: &str = secret_ids::SUBJECT;
        let inquiry = self.inquiry;
        let mut names: Vec<(&str, &ExposureRow)> = credential_rows(rows)
            .filter_map(|(name, row)| Some((name.strip_prefix("secret-id ")?, row)))
            .collect();
        names.sort_by_key(|(name, _)| *name);
        names.dedup_by_key(|(name, _)| *name);
        names.sort_by_key(|(_, row)| (!may_be_valid(row), Reverse(row.last_ms)));
        if names.len() > LOOKUPS_MAX {
            inquiry.note(
                SUBJECT,
                &format!("only {LOOKUPS_MAX} of {} were examined", names.len()),
            );
            names.truncate(LOOKUPS_MAX);
        }
        if names.is_empty() {
            return Ok(());
        }
        let route = MountQuery::route_for_types(|_| false, |kind| kind == AuthKind::Approle);
        let mounts = inquiry.list_auth_mounts("", &route).await;
        let mut mounts = inquiry.tolerate("Auth methods", mounts)?.unwrap_or_default();
        mounts.retain(|mount| mount.method == "approle");
        let (mut found, mut lookups) = (Vec::new(), BTreeMap::new());
        for (name, row) in names {
            let (secret_id, lookup) = SecretId::locate(inquiry, name, &mounts, may_be_valid(row))
                .await?
                .unzip();
            let lookup = lookup.flatten();
            if row.credential_status == Some(CredentialStatus::Valid) && lookup.is_none() {
                inquiry.note(SUBJECT, &format!("the mount of {name} was not found"));
            }
            if let Some(secret_id) = secret_id {
                lookups.extend(lookup.map(|credential| (secret_id.accessor.clone(), credential)));
                found.push(secret_id);
            }
        }
        let mut tokens = secret_ids::tokens_of(inquiry, &found).await?;
        for secret_id in found {
            let token_count = tokens
                .remove(&secret_id.accessor)
                .map_or(0, |tokens| tokens.len());
            let lookup = lookups.remove(&secret_id.accessor);
            let state = if lookup.is_some() {
                "with"
            } else {
                "no longer valid, but has"
            };
            let Some(mut credential) =
                lookup.or_else(|| (token_count > 0).then(|| secret_id.to_credential()))
            else {
                continue;
            };
            if token_count > 0 {
                credential.description += &format!(", {state} {}", counted(token_count, "valid token"));
            }
            self.add(credential, Target::SecretId(secret_id));
        }
        Ok(())
    }

    /// `audited` are the principals of the credentials that the audit log attributes to them.
    async fn add_keys(&mut self, audited: &BTreeSet<&str>) -> Result<(), TaskError> {
        const SUBJECT: &str = "API keys and auth keys";
        let list = self.inquiry.api.native_get::<ApiKeyList>("keys").await;
        let Some(list) = self.inquiry.tolerate(SUBJECT, list)? else {
            return Ok(());
        };
        if list.has_more {
            self.inquiry
                .note(SUBJECT, &format!("only {} were examined", list.keys.len()));
        }
        for key in list.keys {
            let is_audited = audited.contains(format!("key:{}", key.id).as_str());
            let Some(caution) = attribution(is_audited, key.owner.as_deref(), self.account) else {
                continue;
            };
            let kind = json!(key.allows)["kind"].as_str().unwrap_or_default().to_owned();
            let credential = Credential {
                id: format!("key:{}", key.id),
                kind: CredentialKind::Key,
                description: format!("{kind} key {}", key.description).trim_end().to_owned(),
                namespace: String::new(),
                created_ms: Some(key.created_ms),
                expires_ms: key.expires_ms,
                last_use: LastUse::Unknown,
                caution,
            };
            self.add(credential, Target::Key(key.id));
        }
        Ok(())
    }

    async fn add_devices(&mut self, audited: &BTreeSet<&str>) -> Result<(), TaskError> {
        const SUBJECT: &str = "Devices";
        let mut after = None::<String>;
        for _ in 0..DEVICE_PAGES_MAX {
            let page = self
                .inquiry
                .api
                .native_post::<DeviceList>("devices/list", &json!({ "after": after }))
                .await;
            let Some(page) = self.inquiry.tolerate(SUBJECT, page)? else {
                return Ok(());
            };
            after = page.devices.last().map(|device| device.name.clone());
            for device in page.devices {
                let is_audited = audited.contains(format!("key:{}", device.key).as_str());
                let Some(caution) = attribution(is_audited, device.owner.as_deref(), self.account) else {
                    continue;
                };
                let credential = Credential {
                    id: format!("device:{}", device.id),
                    kind: CredentialKind::Device,
                    description: format!("{}, enrolled with the key {}", device.name, device.key),
                    namespace: String::new(),
                    created_ms: Some(device.joined_ms),
                    expires_ms: None,
                    last_use: LastUse::Unknown,
                    caution,
                };
                self.add(credential, Target::Device(device.id));
            }
            if !page.has_more {
                return Ok(());
            }
        }
        self.inquiry.note(SUBJECT, "there are too many to examine");
        Ok(())
    }
}

impl CreatedCredential {
    async fn last_use(&self, inquiry: &Inquiry) -> Result<LastUse, TaskError> {
        let since_ms = self.credential.created_ms;
        let selection = match &self.target {
            // A wrapping token that is valid has not been used.
            Target::Token(_) if self.credential.kind == CredentialKind::WrappingToken => {
                return Ok(LastUse::Never);
            }
            Target::Token(token) => activity::of_principal(token.principal()),
            Target::SecretId(secret_id) => return secret_id.last_use(inquiry, since_ms).await,
            Target::Key(_) => activity::of_identity(self.credential.id.clone()),
            Target::Device(_) => activity::of_principal(self.credential.id.clone()),
            Target::Password(password) => password.requests(),
            Target::Acme(target) => match target.principal() {
                Some(principal) => activity::of_principal(principal),
                None => return Ok(LastUse::Never),
            },
            // It is presented to other servers.
            Target::Certificate(_) => return Ok(LastUse::Unknown),
        };
        activity::last_use(inquiry, selection, since_ms).await
    }

    async fn revoke(&self, inquiry: &Inquiry) -> Result<(), TaskError> {
        let (api, identity) = (&inquiry.api, inquiry.caller.identity.as_ref());
        match &self.target {
            Target::Token(token) if token.accessor == inquiry.caller_accessor() => Err(TaskError::conflict(
                "it is the token of this request; use another one",
            )),
            Target::Token(token) => {
                tokens::revoke(&api.in_namespace(&token.namespace), &token.accessor).await
            }
            Target::SecretId(secret_id) => secret_id.destroy(api).await,
            Target::Acme(target) => target.revoke(api).await,
            Target::Certificate(certificate) => certificate.revoke(api).await,
            Target::Key(id) => delete(api, "keys/delete", json!({ "id": id })).await,
            Target::Device(id) => delete(api, "devices/delete", json!({ "device": id })).await,
            Target::Password(password) => {
                let holder = Holder::of_user(password.user_id());
                if identity.is_some_and(|identity| identity.chain().any(|link| holder.is(link))) {
                    return Err(TaskError::conflict(
                        "it is your own; change it with `conclave user password`",
                    ));
                }
                password.revoke(api).await
            }
        }
    }
}

/// Revokes these credentials, and returns the reason for each that failed, by ID.
pub(super) async fn revoke(
    inquiry: &Inquiry,
    selected: &[CreatedCredential],
) -> Result<BTreeMap<String, String>, TaskError> {
    let (mut failures, mut destroyed) = (BTreeMap::new(), Vec::new());
    for created in selected {
        match (created.revoke(inquiry).await, &created.target) {
            (Ok(()), Target::SecretId(secret_id)) => destroyed.push(secret_id.clone()),
            (Ok(()), _) => {}
            (Err(error), _) if has_credential_ended(&error) => return Err(error),
            (Err(error), _) => drop(failures.insert(created.credential.id.clone(), error.message)),
        }
    }
    // The search follows the destruction, so it misses no login.
    let search = inquiry.fork();
    let mut tokens = secret_ids::tokens_of(&search, &destroyed).await?;
    let gap = search.unknown().pop();
    if let Some(gap) = &gap {
        inquiry.note("Whether the revoked secret IDs left tokens", gap);
    }
    for secret_id in &destroyed {
        let reason = gap.as_ref().filter(|_| search.has_failed_read());
        let mut failure = reason.map(|reason| format!("it is destroyed, but tokens may remain. {reason}"));
        for token in tokens.remove(&secret_id.accessor).unwrap_or_default() {
            match tokens::revoke(&inquiry.api.in_namespace(&token.namespace), &token.accessor).await {
                Err(error) if has_credential_ended(&error) => return Err(error),
                result => failure = result.err().map(|error| error.message).or(failure),
            }
        }
        failures.extend(failure.map(|failure| (secret_id.to_credential().id, failure)));
    }
    Ok(failures)
}

async fn delete(api: &Api, route: &str, body: Value) -> Result<(), TaskError> {
    match api.native_post::<Value>(route, &body).await {
        Err(error) if error.code != ErrorCode::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The rows about one credential, each with the name that the audit log has for it.
fn credential_rows(rows: &[ExposureRow]) -> impl Iterator<Item = (&str, &ExposureRow)> {
    rows.iter().filter_map(credential_row)
}

fn credential_row(row: &ExposureRow) -> Option<(&str, &ExposureRow)> {
    let name = row
        .detail
        .as_deref()
        .filter(|_| row.kind == ExposureKind::Credential)?;
    Some((name, row))
}

fn may_be_valid(row: &ExposureRow) -> bool {
    row.credential_status.is_some_and(CredentialStatus::must_revoke)
}

/// `None` if a key or device is not theirs, and otherwise the caution that it needs.
fn attribution(is_audited: bool, owner: Option<&str>, account: &Account) -> Option<Option<String>> {
    if is_audited {
        return Some(None);
    }
    let owner = owner.filter(|owner| account.principals().contains(&owner.to_lowercase()))?;
    Some(namesake_caution(account, owner))
}

fn namesake_caution(account: &Account, principal: &str) -> Option<String> {
    let is_linked = account
        .person
        .certificate_principals
        .iter()
        .any(|linked| linked == principal);
    (!is_linked)
        .then(|| format!("it was created by {principal}, which has their name but may be someone else"))
}
