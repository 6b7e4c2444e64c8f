//! Secret IDs, and the tokens of their logins, which outlive them.

use super::{
    activity,
    certificates::full_path,
    inquiry::{AuthMount, Inquiry, time_ms},
    tokens::{self, Token, TokenFilter},
};
use crate::{Api, TaskError};
use conclave_proto::{
    audit_search::AuditSelection,
    identity::AuditIdentity,
    kinds::AuthKind,
    messages::ErrorCode,
    mount_query::MountQuery,
    tasks::people::{Credential, CredentialKind, LastUse},
};
use conclave_vault_client::Reason;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The most logins of one secret ID that are searched for valid tokens.
const LOGINS_MAX: usize = 10_000;
pub(super) const SUBJECT: &str = "Secret IDs";
const TOKENS_SUBJECT: &str = "The tokens from logins with their secret IDs";

#[derive(Clone)]
pub(super) struct SecretId {
    pub mount: AuthMount,
    pub role: String,
    pub accessor: String,
}

/// Finds the mounts of secret IDs. It lists all AppRole mounts only for one that is not at its recorded path.
pub(super) struct SecretIdLocator<'a> {
    inquiry: &'a Inquiry,
    all_mounts: Option<Vec<AuthMount>>,
}

/// A secret ID at its likeliest mount, and its description if it is valid there.
type Location = (Option<SecretId>, Option<Credential>);

impl<'a> SecretIdLocator<'a> {
    pub(super) fn new(inquiry: &'a Inquiry) -> Self {
        Self {
            inquiry,
            all_mounts: None,
        }
    }

    /// `name` is that in a row of the exposure report.
    pub(super) async fn locate(&mut self, name: &str, may_be_valid: bool) -> Result<Location, TaskError> {
        let Some((_, path)) = name.split_once(" of ") else {
            return Ok((None, None));
        };
        let mounts = self
            .mounts(&MountQuery::default().with_path(path).route())
            .await?;
        let (secret_id, lookup) = self.search(name, &mounts, may_be_valid).await?;
        if lookup.is_some() || (secret_id.is_some() && !may_be_valid) {
            return Ok((secret_id, lookup));
        }
        if self.all_mounts.is_none() {
            let route = MountQuery::route_for_types(|_| false, |kind| kind == AuthKind::Approle);
            self.all_mounts = Some(self.mounts(&route).await?);
        }
        self.search(name, self.all_mounts.as_deref().unwrap_or_default(), may_be_valid)
            .await
    }

    async fn mounts(&self, route: &str) -> Result<Vec<AuthMount>, TaskError> {
        let mounts = self.inquiry.list_auth_mounts("", route).await;
        Ok(self.inquiry.tolerate("Auth methods", mounts)?.unwrap_or_default())
    }

    async fn search(
        &self,
        name: &str,
        mounts: &[AuthMount],
        may_be_valid: bool,
    ) -> Result<Location, TaskError> {
        let locations = SecretId::locations(name, mounts);
        for secret_id in locations.iter().filter(|_| may_be_valid) {
            let lookup = self
                .inquiry
                .tolerate(SUBJECT, secret_id.look_up(&self.inquiry.api).await)?;
            if let Some(credential) = lookup.unwrap_or_else(|| Some(secret_id.to_credential())) {
                return Ok((Some(secret_id.clone()), Some(credential)));
            }
        }
        Ok((locations.into_iter().next(), None))
    }
}

impl SecretId {
    /// The secret ID that a row of the exposure report names as `ACCESSOR of PATH`, at each mount where it may be. The mount
    /// with the recorded path is first, then those that were moved from there.
    fn locations(name: &str, mounts: &[AuthMount]) -> Vec<Self> {
        let Some((accessor, path)) = name.split_once(" of ") else {
            return Vec::new();
        };
        let (mount_path, role) = path.rsplit_once("role/").unwrap_or_default();
        let mut mounts: Vec<&AuthMount> = mounts.iter().filter(|mount| mount.method == "approle").collect();
        mounts.sort_by_cached_key(|mount| {
            let is_recorded = |path: &String| full_path(&mount.namespace, path) == mount_path;
            (
                !is_recorded(&mount.path),
                !mount.former_paths.iter().any(is_recorded),
            )
        });
        let locate = |mount: &AuthMount| Self {
            mount: mount.clone(),
            role: role.to_lowercase(),
            accessor: accessor.to_owned(),
        };
        mounts
            .into_iter()
            .filter(|_| !role.is_empty())
            .map(locate)
            .collect()
    }

    /// Describes it without a lookup.
    pub(super) fn to_credential(&self) -> Credential {
        Credential {
            id: format!("{}:{}", CredentialKind::SecretId.as_str(), self.accessor),
            kind: CredentialKind::SecretId,
            description: format!("of {}role/{}", self.mount.path, self.role),
            namespace: self.mount.namespace.clone(),
            created_ms: None,
            expires_ms: None,
            last_use: LastUse::Unknown,
            caution: None,
        }
    }

    /// Selects its logins in the audit log.
    pub(super) fn logins(&self) -> AuditSelection {
        let mut selection = activity::of_identity(AuditIdentity::secret_id_key(&self.accessor));
        (selection.actions, selection.outcome) = (vec!["login".to_owned()], Some("done".to_owned()));
        selection
    }

    /// Its last login. Before state machine version 13, neither logins nor creations name the secret ID, so finding no login
    /// means "never" only if its creation is found.
    pub(super) async fn last_use(
        &self,
        inquiry: &Inquiry,
        since_ms: Option<u64>,
    ) -> Result<LastUse, TaskError> {
        const SUBJECT: &str = "The last use of some secret IDs";
        let last_use = activity::last_use(inquiry, self.logins(), since_ms).await?;
        if last_use != LastUse::Never {
            return Ok(last_use);
        }
        let mut selection = self.logins();
        selection.actions = vec!["grant".to_owned()];
        let creations = inquiry.tolerate(SUBJECT, activity::newest(&inquiry.api, selection, 1).await)?;
        if creations.is_some_and(|creations| !creations.records.is_empty()) {
            return Ok(LastUse::Never);
        }
        let reason =
            "they were imported, or created before all nodes were upgraded, and no later login was found";
        inquiry.note(SUBJECT, reason);
        Ok(LastUse::Unknown)
    }

    /// `None` if it is not valid.
    pub(super) async fn look_up(&self, api: &Api) -> Result<Option<Credential>, TaskError> {
        let Some(data) = self.send(api, "lookup").await? else {
            return Ok(None);
        };
        Ok(Some(Credential {
            created_ms: data["creation_time"].as_str().and_then(time_ms),
            expires_ms: data["expiration_time"].as_str().and_then(time_ms),
            ..self.to_credential()
        }))
    }

    /// Destroys it, if it is still valid.
    pub(super) async fn destroy(&self, api: &Api) -> Result<(), TaskError> {
        self.send(api, "destroy").await.map(drop)
    }

    async fn send(&self, api: &Api, operation: &str) -> Result<Option<serde_json::Value>, TaskError> {
        let path = format!(
            "{}role/{}/secret-id-accessor/{operation}",
            self.mount.path, self.role
        );
        let (api, body) = (
            api.in_namespace(&self.mount.namespace),
            json!({ "secret_id_accessor": self.accessor }),
        );
        match api.write(&path, &body).await {
            Err(error) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) if error.reason == Reason::SecretIdNotFound => Ok(None),
            reply => reply?.data(),
        }
    }
}

/// The valid tokens from logins with these secret IDs, by the accessor of the secret ID. Only the audit log connects the two.
pub(super) async fn tokens_of(
    inquiry: &Inquiry,
    secret_ids: &[SecretId],
) -> Result<BTreeMap<String, Vec<Token>>, TaskError> {
    let role_id = |secret_id: &SecretId| format!("{}/{}", secret_id.mount.accessor, secret_id.role);
    let mut roles: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for secret_id in secret_ids {
        roles
            .entry(&secret_id.mount.namespace)
            .or_default()
            .insert(role_id(secret_id));
    }
    let mut valid_tokens = BTreeMap::new();
    for (namespace, role_ids) in roles {
        let filter: TokenFilter = role_ids.into_iter().map(|id| ("role", id)).collect();
        let found = tokens::search(&inquiry.api.in_namespace(namespace), &filter).await;
        let found = inquiry.tolerate(TOKENS_SUBJECT, found)?.unwrap_or_default();
        if found.is_truncated {
            inquiry.note(TOKENS_SUBJECT, "their roles have too many tokens to search");
        }
        valid_tokens.extend(
            found
                .tokens
                .into_iter()
                .map(|token| (token.accessor.clone(), token)),
        );
    }
    let mut tokens_by_secret_id = BTreeMap::new();
    let Some(since_s) = valid_tokens.values().map(|token| token.creation_time).min() else {
        return Ok(tokens_by_secret_id);
    };
    for secret_id in secret_ids {
        let mut selection = secret_id.logins();
        selection.since_ms = Some(since_s * 1_000);
        let logins = activity::newest(&inquiry.api, selection, LOGINS_MAX).await;
        let Some(logins) = inquiry.tolerate(TOKENS_SUBJECT, logins)? else {
            continue;
        };
        if let Some(gap) = &logins.gap {
            inquiry.note(TOKENS_SUBJECT, gap);
        }
        let accessors = logins
            .records
            .iter()
            .filter_map(|record| record.identity.as_ref()?.issued_accessor());
        let tokens: Vec<Token> = accessors
            .filter_map(|accessor| valid_tokens.remove(accessor))
            .collect();
        tokens_by_secret_id.insert(secret_id.accessor.clone(), tokens);
    }
    Ok(tokens_by_secret_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recorded_mount_is_tried_first() {
        let mounts = [("", "auth/approle/"), ("eu", "auth/approle/")].map(|(namespace, path)| AuthMount {
            namespace: namespace.to_owned(),
            path: path.to_owned(),
            method: "approle".to_owned(),
            accessor: String::new(),
            former_paths: Vec::new(),
        });
        for (name, namespace) in [
            ("a1 of auth/approle/role/Web", ""),
            ("a1 of eu/auth/approle/role/web", "eu"),
        ] {
            let locations = SecretId::locations(name, &mounts);
            let first = &locations[0];
            assert_eq!((locations.len(), first.mount.namespace.as_str()), (2, namespace));
            assert_eq!((first.role.as_str(), first.accessor.as_str()), ("web", "a1"));
        }
        assert!(SecretId::locations("a1", &mounts).is_empty());
    }
}
