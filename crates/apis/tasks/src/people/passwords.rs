//! The passwords of other userpass users that a person may know, because they wrote those users.

use super::{
    activity,
    directory::{Account, USERPASS},
    inquiry::{AuthMount, Inquiry},
    tokens::{self, Holder},
};
use crate::{Api, TaskError};
use conclave_proto::{
    audit_search::AuditSelection,
    mount_query::MountQuery,
    reports::{ExposureKind, ExposureRow},
    tasks::{
        SecretText,
        people::{Credential, CredentialKind, LastUse},
    },
};
use conclave_types::random::random_bytes;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// How the audit detail of a write to a user starts. `ACCESSOR/NAME` follows.
const USER_DETAIL: &str = "userpass user ";
const USERS_MAX: usize = 500;
const WRITES_MAX: usize = 10_000;
const SUBJECT: &str = "Passwords that they set";

pub(super) struct UserPassword {
    pub mount: AuthMount,
    pub name: String,
    /// When the person last wrote the user.
    written_ms: u64,
}

/// 128 random bits.
pub(super) fn random_password() -> SecretText {
    let bytes = Zeroizing::new(random_bytes::<16>());
    SecretText(Zeroizing::new(hex::encode(bytes.as_slice())))
}

pub(super) async fn write_password(
    api: &Api,
    mount: &AuthMount,
    name: &str,
    password: &SecretText,
) -> Result<(), TaskError> {
    let (api, path) = (
        api.in_namespace(&mount.namespace),
        format!("{}users/{name}/password", mount.path),
    );
    api.write(&path, &BTreeMap::from([("password", password)]))
        .await
        .map(drop)
}

impl UserPassword {
    pub(super) fn user_id(&self) -> String {
        format!("{}/{}", self.mount.accessor, self.name)
    }

    pub(super) fn to_credential(&self) -> Credential {
        Credential {
            id: format!("{}:{}", CredentialKind::Password.as_str(), self.user_id()),
            kind: CredentialKind::Password,
            description: format!("of {} at {}", self.name, self.mount.path),
            namespace: self.mount.namespace.clone(),
            created_ms: Some(self.written_ms),
            expires_ms: None,
            last_use: LastUse::Unknown,
            caution: Some(format!(
                "revoking it locks {} out until you set a new password",
                self.name
            )),
        }
    }

    pub(super) fn requests(&self) -> AuditSelection {
        let mut selection = activity::of_identity(format!("user:{}", self.name));
        selection.auth_mount = Some(self.mount.accessor.clone());
        selection
    }

    /// Sets a random password. A replaced password is no longer listed, so the tokens are also revoked before.
    pub(super) async fn revoke(&self, api: &Api) -> Result<(), TaskError> {
        let (api, holder) = (
            api.in_namespace(&self.mount.namespace),
            Holder::of_user(self.user_id()),
        );
        tokens::sweep(&api, &holder, &mut Vec::new()).await?;
        write_password(&api, &self.mount, &self.name, &random_password()).await?;
        tokens::sweep(&api, &holder, &mut Vec::new()).await.map(drop)
    }
}

/// The users that the person wrote, that still exist, and whose password nobody has changed since. An entry does not tell
/// whether a write of the whole user set its password.
pub(super) async fn known_to(
    inquiry: &Inquiry,
    account: &Account,
    rows: &[ExposureRow],
) -> Result<Vec<UserPassword>, TaskError> {
    let (own_ids, mut passwords) = (account.user_ids(), Vec::new());
    let mut mounts = BTreeMap::<&str, Option<AuthMount>>::new();
    for row in rows
        .iter()
        .filter(|row| row.kind == ExposureKind::Change && row.action == "put")
    {
        let user = row
            .detail
            .as_deref()
            .and_then(|detail| detail.strip_prefix(USER_DETAIL)?.split(' ').next());
        let Some((accessor, name)) = user.and_then(|user| user.split_once('/')) else {
            continue;
        };
        if !mounts.contains_key(accessor) {
            let route = MountQuery::default().with_accessor(accessor).route();
            let list = inquiry.tolerate("Auth methods", inquiry.list_auth_mounts("", &route).await)?;
            let is_match = |mount: &AuthMount| mount.method == USERPASS && mount.accessor == accessor;
            mounts.insert(accessor, list.into_iter().flatten().find(is_match));
        }
        passwords.extend(mounts[accessor].clone().map(|mount| UserPassword {
            mount,
            name: name.to_owned(),
            written_ms: row.last_ms,
        }));
    }
    passwords.retain(|password| !own_ids.contains(&password.user_id()));
    for mount in mounts.values().flatten() {
        let of_mount = passwords
            .iter()
            .filter(|password| password.mount.accessor == mount.accessor);
        let Some(since_ms) = of_mount.map(|password| password.written_ms).min() else {
            continue;
        };
        let changes = password_changes(inquiry, mount, since_ms).await?;
        let is_replaced = |password: &UserPassword| changes.get(&password.name) > Some(&password.written_ms);
        passwords.retain(|password| password.mount.accessor != mount.accessor || !is_replaced(password));
    }
    if passwords.len() > USERS_MAX {
        inquiry.note(
            SUBJECT,
            &format!("only {USERS_MAX} of {} users were examined", passwords.len()),
        );
        passwords.truncate(USERS_MAX);
    }
    let mut existing = Vec::new();
    for password in passwords {
        let api = inquiry.api.in_namespace(&password.mount.namespace);
        let user = api
            .read(&format!("{}users/{}", password.mount.path, password.name))
            .await;
        if inquiry.tolerate(SUBJECT, user)? != Some(None) {
            existing.push(password);
        }
    }
    Ok(existing)
}

/// When each user's password was last changed at its own route. A change that is not found only keeps a user listed.
async fn password_changes(
    inquiry: &Inquiry,
    mount: &AuthMount,
    since_ms: u64,
) -> Result<BTreeMap<String, u64>, TaskError> {
    let mut selection = AuditSelection::default();
    (selection.mount, selection.since_ms) = (Some(mount.accessor.clone()), Some(since_ms));
    (selection.actions, selection.outcome) = (vec!["put".to_owned()], Some("done".to_owned()));
    selection.namespace = Some(mount.namespace.clone()).filter(|path| !path.is_empty());
    let writes = inquiry.tolerate(
        SUBJECT,
        activity::newest(&inquiry.api, selection, WRITES_MAX).await,
    )?;
    let mut changes = BTreeMap::new();
    for record in writes.into_iter().flat_map(|writes| writes.records) {
        let path = record.entry.asked.map(|request| request.path).unwrap_or_default();
        if let Some((_, name)) = path
            .strip_suffix("/password")
            .or(path.strip_suffix("/change-password"))
            .and_then(|path| path.rsplit_once("/users/"))
        {
            changes.entry(name.to_lowercase()).or_insert(record.entry.time_ms);
        }
    }
    Ok(changes)
}
