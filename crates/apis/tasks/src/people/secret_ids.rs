//! Secret IDs, and the tokens of their logins, which outlive them.

use super::{
    activity,
    certificates::full_path,
    inquiry::{AuthMount, Inquiry, time_ms},
    tokens::{self, Token, TokenFilter},
};
use crate::{Api, TaskError, api::Reply};
use conclave_proto::{
    audit_search::AuditSelection,
    identity::AuditIdentity,
    messages::ErrorCode,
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
    /// The other mounts where it may be, unless a lookup has found it. They are in the same namespace.
    other_mounts: Vec<AuthMount>,
    state: State,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Valid,
    /// It may be valid, but a lookup failed.
    Unverified,
    /// Only the tokens of its logins may remain.
    Ended,
}

impl SecretId {
    pub(super) fn new(mount: &AuthMount, role: &str, accessor: &str) -> Self {
        Self {
            mount: mount.clone(),
            role: role.to_owned(),
            accessor: accessor.to_owned(),
            other_mounts: Vec::new(),
            state: State::Valid,
        }
    }

    /// Finds the secret ID that a row of the exposure report names as `ACCESSOR of PATH` among the AppRole mounts. Also
    /// describes it, if it may still be valid.
    pub(super) async fn locate(
        inquiry: &Inquiry,
        name: &str,
        mounts: &[AuthMount],
        may_be_valid: bool,
    ) -> Result<Option<(Self, Option<Credential>)>, TaskError> {
        let Some((accessor, (mount_path, role))) = name
            .split_once(" of ")
            .and_then(|(accessor, path)| Some((accessor, path.rsplit_once("role/")?)))
        else {
            return Ok(None);
        };
        let role = role.to_lowercase();
        let (mut candidates, unlikely_mounts) = split_by_path(mounts, mount_path);
        let Some(first_mount) = candidates.first().or(unlikely_mounts.first()) else {
            return Ok(None);
        };
        let mut guess = Self::new(first_mount, &role, accessor);
        guess.state = State::Ended;
        guess.other_mounts = candidates.iter().skip(1).copied().cloned().collect();
        if !may_be_valid {
            return Ok(Some((guess, None)));
        }
        let likely_count = candidates.len();
        candidates.extend(unlikely_mounts);
        for (index, mount) in candidates.into_iter().enumerate() {
            if guess.state == State::Unverified && index >= likely_count {
                break;
            }
            let secret_id = Self::new(mount, &role, accessor);
            match inquiry.tolerate(SUBJECT, secret_id.look_up(&inquiry.api).await)? {
                Some(Some(credential)) => return Ok(Some((secret_id, Some(credential)))),
                Some(None) => {}
                None => guess.state = State::Unverified,
            }
        }
        let credential = (guess.state == State::Unverified).then(|| guess.to_credential());
        Ok(Some((guess, credential)))
    }

    fn mounts(&self) -> impl Iterator<Item = &AuthMount> {
        [&self.mount].into_iter().chain(&self.other_mounts)
    }

    /// Describes it without a lookup.
    pub(super) fn to_credential(&self) -> Credential {
        let roles = Vec::from_iter(
            self.mounts()
                .map(|mount| format!("{}role/{}", mount.path, self.role)),
        );
        Credential {
            id: format!("{}:{}", CredentialKind::SecretId.as_str(), self.accessor),
            kind: CredentialKind::SecretId,
            description: format!("of {}", roles.join(" or ")),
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
        let reply = self.send(api, &self.mount, "lookup").await?;
        let Some(data) = reply.map(|reply| reply.data()).transpose()?.flatten() else {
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
        let mut result = match self.state {
            State::Ended => return Ok(()),
            State::Unverified => Err(TaskError::conflict(format!(
                "it is not at {}, and could not be looked up",
                self.mount.path
            ))),
            State::Valid => Ok(()),
        };
        for mount in self.mounts() {
            match self.send(api, mount, "destroy").await {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// `None` if the mount does not have it.
    async fn send(&self, api: &Api, mount: &AuthMount, operation: &str) -> Result<Option<Reply>, TaskError> {
        let path = format!("{}role/{}/secret-id-accessor/{operation}", mount.path, self.role);
        let (api, body) = (
            api.in_namespace(&mount.namespace),
            json!({ "secret_id_accessor": self.accessor }),
        );
        match api.write(&path, &body).await {
            Err(error) if error.code == ErrorCode::NotFound => Ok(None),
            Err(error) if error.reason == Reason::SecretIdNotFound => Ok(None),
            reply => reply.map(Some),
        }
    }
}

/// The mounts that have or had a full path, and the others. A very old move is not recorded.
fn split_by_path<'a>(mounts: &'a [AuthMount], path: &str) -> (Vec<&'a AuthMount>, Vec<&'a AuthMount>) {
    mounts.iter().partition(|mount| {
        let mut paths = mount.former_paths.iter().chain([&mount.path]);
        paths.any(|other| full_path(&mount.namespace, other) == path)
    })
}

/// The valid tokens from logins with these secret IDs, by the accessor of the secret ID. Only the audit log connects the two.
pub(super) async fn tokens_of(
    inquiry: &Inquiry,
    secret_ids: &[SecretId],
) -> Result<BTreeMap<String, Vec<Token>>, TaskError> {
    let mut roles: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for secret_id in secret_ids {
        roles.entry(&secret_id.mount.namespace).or_default().extend(
            secret_id
                .mounts()
                .map(|mount| format!("{}/{}", mount.accessor, secret_id.role)),
        );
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
