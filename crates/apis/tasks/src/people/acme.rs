//! The unused ACME binding keys that a person created, and the valid accounts that were created with their keys.
//!
//! A mount knows the entities behind each key. Only the audit log leads to the keys of a credential that they gave away or
//! unwrapped.

use super::{
    certificates::{IssuingMount, full_path},
    directory::Account,
    inquiry::{Inquiry, parse, time_ms},
};
use crate::{Api, TaskError};
use conclave_proto::{
    reports::{ExposureKind, ExposureRow},
    tasks::people::{CREATED_MAX, Credential, CredentialKind, LastUse},
};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

const PAGE_SIZE: &str = "5000";
const PAGES_MAX: usize = 100;
/// Keys come first, so that one which is used during the search is found as an account.
const LISTS: [List; 2] = [
    List {
        kind: CredentialKind::AcmeKey,
        route: "eab",
        noun: "ACME binding key",
    },
    List {
        kind: CredentialKind::AcmeAccount,
        route: "acme/mgmt/account/keyid",
        noun: "ACME account",
    },
];

struct List {
    kind: CredentialKind,
    route: &'static str,
    noun: &'static str,
}

/// Where a binding key or an account is revoked.
pub(super) struct AcmeCredential {
    namespace: String,
    path: String,
    /// `None` for a binding key.
    account_id: Option<String>,
}

#[derive(Deserialize)]
struct Page {
    keys: Vec<String>,
    key_info: BTreeMap<String, Entry>,
}

/// A binding key or an account. Only an account has `status` and `eab_id`.
#[derive(Deserialize)]
struct Entry {
    acme_directory: String,
    created_on: String,
    creator: Option<Creator>,
    status: Option<String>,
    eab_id: Option<String>,
}

#[derive(Deserialize)]
struct Creator {
    entity_ids: Vec<String>,
}

/// Decides which binding keys are a person's.
struct Owner<'a> {
    entity_ids: &'a [String],
    /// The keys that the audit log attributes to them, each with the principal that created it.
    audited_keys: BTreeMap<&'a str, &'a str>,
}

/// `rows` are those of their exposure report.
pub(super) async fn created_by(
    inquiry: &Inquiry,
    account: &Account,
    mounts: &BTreeMap<String, IssuingMount>,
    rows: &[ExposureRow],
) -> Result<Vec<(Credential, AcmeCredential)>, TaskError> {
    let owner = Owner {
        entity_ids: &account.entity_ids,
        audited_keys: rows.iter().filter_map(audited_key).collect(),
    };
    let mut credentials = Vec::new();
    for mount in mounts.values() {
        if mount.kind == "pki" {
            for list in &LISTS {
                credentials.extend(search(inquiry, &owner, mount, list).await?);
            }
        }
    }
    Ok(credentials)
}

/// The ID of the binding key whose creation a row reports, and the principal that created it.
pub(super) fn audited_key(row: &ExposureRow) -> Option<(&str, &str)> {
    let detail = row
        .detail
        .as_deref()
        .filter(|_| row.kind == ExposureKind::Operation)?;
    let id = detail
        .strip_prefix("ACME binding key ")?
        .strip_suffix(" created")?;
    Some((id, row.principal.as_str()))
}

/// Searches one list of a mount. It stops once there are more than a result can list.
async fn search(
    inquiry: &Inquiry,
    owner: &Owner<'_>,
    mount: &IssuingMount,
    list: &List,
) -> Result<Vec<(Credential, AcmeCredential)>, TaskError> {
    let mount_path = full_path(&mount.namespace, &mount.path);
    let subject = format!("Their {}s in {mount_path}", list.noun);
    let api = inquiry.api.in_namespace(&mount.namespace);
    let path = format!("{}{}", mount.path, list.route);
    let (mut credentials, mut after) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let query = [("list", "true"), ("limit", PAGE_SIZE), ("after", after.as_str())];
        let page = api.query(&path, &query).await;
        let page = page.and_then(|data| data.map(parse::<Page>).transpose());
        let Some(mut page) = inquiry.tolerate(&subject, page)?.flatten() else {
            return Ok(credentials);
        };
        after = page.keys.pop().unwrap_or_default();
        for (id, entry) in page.key_info {
            let is_valid = entry.status.as_deref().is_none_or(|status| status == "valid");
            let Some(caution) = owner.attribution(&id, &entry).filter(|_| is_valid) else {
                continue;
            };
            let credential = Credential {
                id: format!("{}:{mount_path}{id}", list.kind.as_str()),
                kind: list.kind,
                description: format!("{} for {mount_path}{}", list.noun, entry.acme_directory),
                namespace: mount.namespace.clone(),
                created_ms: time_ms(&entry.created_on),
                expires_ms: None,
                last_use: LastUse::Unknown,
                caution,
            };
            let target = AcmeCredential {
                namespace: mount.namespace.clone(),
                path: format!("{path}/{id}"),
                account_id: (list.kind == CredentialKind::AcmeAccount).then_some(id),
            };
            credentials.push((credential, target));
        }
        if credentials.len() > CREATED_MAX {
            return Ok(credentials);
        }
    }
    inquiry.note(&subject, "there are too many to examine");
    Ok(credentials)
}

impl Owner<'_> {
    /// `None` if a key or an account is not theirs, and otherwise the caution that it needs.
    fn attribution(&self, id: &str, entry: &Entry) -> Option<Option<String>> {
        let creator = entry.creator.as_ref()?;
        if creator
            .entity_ids
            .iter()
            .any(|entity_id| self.entity_ids.contains(entity_id))
        {
            return Some(None);
        }
        let principal = self.audited_keys.get(entry.eab_id.as_deref().unwrap_or(id))?;
        Some(Some(format!(
            "{principal} created the binding key, and it may be an application's"
        )))
    }
}

impl AcmeCredential {
    /// An account's principal. `None` for a binding key, which exists only until its first use.
    pub(super) fn principal(&self) -> Option<String> {
        self.account_id.as_ref().map(|id| format!("key:{id}"))
    }

    pub(super) async fn revoke(&self, api: &Api) -> Result<(), TaskError> {
        let api = api.in_namespace(&self.namespace);
        if self.account_id.is_some() {
            return api
                .write(&self.path, &json!({"status": "revoked"}))
                .await
                .map(drop);
        }
        // The response has a body only to warn that the key does not exist.
        match api.delete_with_reply(&self.path).await?.body() {
            [] => Ok(()),
            _ => Err(TaskError::conflict(
                "it has just been used or deleted; repeat the task to find its account",
            )),
        }
    }
}
