//! Finds and revokes tokens.

use super::{
    directory::Account,
    inquiry::{Inquiry, parse, time_ms},
    step,
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::{
    identity::AuditIdentity,
    messages::ErrorCode,
    tasks::{
        Step, StepOutcome,
        people::{Credential, CredentialKind, LastUse},
    },
};
use conclave_types::plural::counted;
use conclave_vault_client::Reason;
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const LIST_PATH: &str = "auth/token/accessors";
const LOOKUP_PATH: &str = "auth/token/lookup-accessor";
const REVOKE_PATH: &str = "auth/token/revoke-accessor";
/// A search stops at about this many tokens.
const FOUND_MAX: usize = 20_000;
/// More searches than this find tokens only if they are issued faster than they are revoked.
const SWEEPS_MAX: usize = 10;

/// A valid token. A lookup by accessor has no `identity`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Token {
    pub accessor: String,
    pub display_name: String,
    pub entity_id: String,
    pub path: String,
    pub policies: Vec<String>,
    pub orphan: bool,
    pub num_uses: u64,
    pub creation_time: u64,
    pub expire_time: Option<String>,
    pub identity: AuditIdentity,
    #[serde(skip)]
    pub namespace: String,
}

/// The query parameters of a search. A token must match one of them.
pub(super) type TokenFilter = Vec<(&'static str, String)>;

#[derive(Default)]
pub(super) struct FoundTokens {
    pub tokens: Vec<Token>,
    pub is_truncated: bool,
    /// The number of tokens in the namespace whose creator is not recorded.
    pub unattributed: usize,
}

#[derive(Deserialize)]
struct TokenPage {
    key_info: BTreeMap<String, Token>,
    next: Option<String>,
    unattributed: usize,
}

/// Whose tokens are meant.
#[derive(Default)]
pub(super) struct Holder {
    entity_ids: Vec<String>,
    /// Userpass users, each as `ACCESSOR/NAME`.
    user_ids: Vec<String>,
    /// The principals of linked certificates.
    certificates: Vec<String>,
}

impl Token {
    pub(super) fn principal(&self) -> String {
        format!("token:{}/{}", self.display_name, self.accessor)
    }

    /// The accessor of the token whose revocation revokes this one.
    pub(super) fn parent(&self) -> Option<&str> {
        let creator = self.identity.created_by.as_ref().filter(|_| !self.orphan)?;
        AuditIdentity::accessor_of(creator.principal.as_deref()?)
    }

    /// Whether it stands in for a certificate during one command.
    pub(super) fn is_temporary(&self) -> bool {
        self.path == "auth/token/temporary"
    }

    /// The principal that exchanged its own credential for this root token.
    fn root_creator(&self) -> Option<&String> {
        let is_exchanged = self.is_temporary() || self.path == "auth/token/root";
        self.identity
            .created_by
            .as_ref()
            .filter(|_| is_exchanged)?
            .principal
            .as_ref()
    }

    pub(super) fn to_credential(&self, kind: CredentialKind) -> Credential {
        let description = match kind {
            CredentialKind::WrappingToken if self.path == conclave_proto::tasks::share::CREATION_PATH => {
                "a share link, or other wrapped data".to_owned()
            }
            CredentialKind::WrappingToken => format!("a wrapped response of {}", self.path),
            _ => format!("{} with {}", self.display_name, self.policies.join(", ")),
        };
        Credential {
            id: format!("{}:{}", kind.as_str(), self.accessor),
            kind,
            description,
            namespace: self.namespace.clone(),
            created_ms: Some(self.creation_time * 1_000),
            expires_ms: self.expire_time.as_deref().and_then(time_ms),
            last_use: LastUse::Unknown,
            caution: None,
        }
    }
}

impl Holder {
    pub(super) fn of_account(account: &Account) -> Self {
        Self {
            entity_ids: account.entity_ids.clone(),
            user_ids: account.user_ids(),
            certificates: account.certificates().cloned().collect(),
        }
    }

    pub(super) fn of_user(user_id: String) -> Self {
        Self {
            user_ids: vec![user_id],
            ..Self::default()
        }
    }

    /// Selects their tokens, and all that those created.
    pub(super) fn filter(&self) -> TokenFilter {
        let entities = self.entity_ids.iter().map(|id| ("entity_id", id.clone()));
        entities
            .chain(self.user_ids.iter().map(|id| ("role", id.clone())))
            .chain(self.certificates.iter().map(|name| ("creator", name.clone())))
            .collect()
    }

    /// Whether this one link of an identity's chain is the holder.
    pub(super) fn is(&self, link: &AuditIdentity) -> bool {
        let user = link.auth_accessor.as_ref().zip(link.user.as_ref());
        link.entity_id
            .as_ref()
            .is_some_and(|id| self.entity_ids.contains(id))
            || user.is_some_and(|(accessor, name)| self.user_ids.contains(&format!("{accessor}/{name}")))
    }

    fn has(&self, token: &Token) -> bool {
        self.entity_ids.contains(&token.entity_id)
            || self.is(&token.identity)
            || token
                .root_creator()
                .is_some_and(|name| self.certificates.contains(name))
    }

    /// Separates their own tokens, with all descendants, from the others.
    pub(super) fn partition(&self, tokens: Vec<Token>) -> (Vec<Token>, Vec<Token>) {
        let (mut own, mut others): (Vec<Token>, Vec<Token>) =
            tokens.into_iter().partition(|token| self.has(token));
        loop {
            let accessors: BTreeSet<&str> = own.iter().map(|token| token.accessor.as_str()).collect();
            let is_child = |token: &Token| token.parent().is_some_and(|parent| accessors.contains(parent));
            let (children, rest): (Vec<Token>, Vec<Token>) = others.into_iter().partition(is_child);
            if children.is_empty() {
                return (own, rest);
            }
            own.extend(children);
            others = rest;
        }
    }
}

/// Notes what searching and revoking tokens needs.
pub(super) async fn require_permissions(api: &Api, permissions: &mut Permissions) -> Result<(), TaskError> {
    permissions.require(REVOKE_PATH, &["update"]);
    permissions.require(LOOKUP_PATH, &["update"]);
    // A rule can name the list with or without its slash, so only trying tells.
    let probe = api
        .query(
            LIST_PATH,
            &[("list", "true"), ("detailed", "true"), ("limit", "1")],
        )
        .await;
    let list_path = format!("{LIST_PATH}/");
    permissions.tolerate(&list_path, "list", probe.clone())?;
    permissions.tolerate(&list_path, "sudo", probe).map(drop)
}

/// The tokens of `api`'s namespace that match the filter, which must not be empty.
pub(super) async fn search(api: &Api, filter: &TokenFilter) -> Result<FoundTokens, TaskError> {
    search_where(api, filter, &|_| true).await
}

/// The same in one of several namespaces. What it cannot search is unknown.
pub(super) async fn search_namespace(
    inquiry: &Inquiry,
    namespace: &str,
    filter: &TokenFilter,
) -> Result<FoundTokens, TaskError> {
    let subject = format!(
        "Tokens in the namespace {}",
        if namespace.is_empty() { "root" } else { namespace }
    );
    let result = search(&inquiry.api.in_namespace(namespace), filter).await;
    let result = inquiry.tolerate(&subject, result)?.unwrap_or_default();
    if result.is_truncated {
        inquiry.note(
            &subject,
            &format!("the search stopped at {}", result.tokens.len()),
        );
    }
    Ok(result)
}

/// Drops the tokens that are not wanted, so that any number of those cannot hide one that is.
pub(super) async fn search_where(
    api: &Api,
    filter: &[(&'static str, String)],
    is_wanted: &(dyn Fn(&Token) -> bool + Sync),
) -> Result<FoundTokens, TaskError> {
    let (mut found, mut after) = (FoundTokens::default(), String::new());
    loop {
        let mut parameters = vec![("list", "true"), ("detailed", "true"), ("after", after.as_str())];
        parameters.extend(filter.iter().map(|(name, value)| (*name, value.as_str())));
        let data = api.query(LIST_PATH, &parameters).await?;
        let page: TokenPage =
            parse(data.ok_or_else(|| TaskError::not_found("the namespace does not exist"))?)?;
        found.unattributed += page.unattributed;
        for token in page.key_info.into_values() {
            if is_wanted(&token) {
                let namespace = api.namespace().to_owned();
                found.tokens.push(Token { namespace, ..token });
            }
        }
        found.is_truncated = page.next.is_some() && found.tokens.len() >= FOUND_MAX;
        match page.next {
            Some(next) if !found.is_truncated => after = next,
            _ => return Ok(found),
        }
    }
}

/// The valid token or wrapping token with this accessor in `api`'s namespace.
pub(super) async fn look_up(api: &Api, accessor: &str) -> Result<Option<Token>, TaskError> {
    let data = match api.write(LOOKUP_PATH, &json!({ "accessor": accessor })).await {
        Err(error) if error.reason == Reason::TokenNotFound => return Ok(None),
        reply => reply?.data()?,
    };
    let namespace = api.namespace().to_owned();
    let token: Option<Token> = data.map(parse).transpose()?;
    Ok(token.map(|token| Token { namespace, ..token }))
}

/// Revokes a token or wrapping token of `api`'s namespace, if it is still valid.
pub(super) async fn revoke(api: &Api, accessor: &str) -> Result<(), TaskError> {
    api.write(REVOKE_PATH, &json!({ "accessor": accessor }))
        .await
        .map(drop)
}

/// Revokes the holder's own tokens until a search finds none, and returns their number. A step records that it has begun.
pub(super) async fn sweep(api: &Api, holder: &Holder, steps: &mut Vec<Step>) -> Result<usize, TaskError> {
    let may_be_theirs = |token: &Token| !token.orphan || holder.has(token);
    let mut count = 0;
    for _ in 0..SWEEPS_MAX {
        let found = search_where(api, &holder.filter(), &may_be_theirs).await?;
        let (own, _) = holder.partition(found.tokens);
        if own.is_empty() && !found.is_truncated {
            return Ok(count);
        }
        let accessors: BTreeSet<&str> = own.iter().map(|token| token.accessor.as_str()).collect();
        for token in &own {
            if !token.parent().is_some_and(|parent| accessors.contains(parent)) {
                revoke(api, &token.accessor).await?;
                if !steps.contains(&revocation_step()) {
                    steps.push(revocation_step());
                }
            }
        }
        count += own.len();
    }
    let message = format!("{} were revoked, but there are more", counted(count, "token"));
    Err(TaskError::new(ErrorCode::OutcomeUnknown, message))
}

pub(super) fn revocation_step() -> Step {
    step("tokens", LIST_PATH, StepOutcome::Deleted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_owns_the_descendants_of_their_tokens_but_not_orphans() {
        let token = |accessor: &str, entity_id: &str, creator: &str, orphan: bool| {
            let identity = json!({ "created_by": { "principal": format!("token:t/{creator}") } });
            let token = json!({ "accessor": accessor, "entity_id": entity_id, "orphan": orphan, "identity": identity });
            parse::<Token>(token).unwrap()
        };
        let holder = Holder {
            entity_ids: vec!["ada".to_owned()],
            ..Holder::default()
        };
        let (own, others) = holder.partition(vec![
            token("grandchild", "", "child", false),
            token("child", "other", "login", false),
            token("login", "ada", "", true),
            token("orphan", "", "login", true),
            token("below-orphan", "", "orphan", false),
        ]);
        let accessors =
            |tokens: Vec<Token>| tokens.into_iter().map(|token| token.accessor).collect::<Vec<_>>();
        assert_eq!(accessors(own), ["login", "child", "grandchild"]);
        assert_eq!(accessors(others), ["orphan", "below-orphan"]);
    }
}
