//! Whether a namespace keeps an administrator: someone who may write its policies, and can still do so tomorrow.
//!
//! These count, unless they are the person or were created by them:
//!
//! - the caller, if their token comes from a login, a certificate or a parent namespace;
//! - an enabled person who has a login;
//! - a root token without an expiry or a use limit.
//!
//! A principal in the grants file does not, because nothing shows that anyone else has its certificate.

use super::{
    directory::{self, Account},
    holdings::Holdings,
    inquiry::{Inquiry, parse},
    tokens::{self, Holder, Token},
};
use crate::{TaskError, effective, permissions::Permissions};
use conclave_proto::{
    identity::AuditIdentity,
    policy_check::PolicyHolders,
    tasks::effective::{AccessQuery, TokenQuery},
};
use conclave_vault_client::objects::Group;
use std::{collections::BTreeSet, slice};

/// A policy that no rule is likely to name, so that only a rule for all policies matches.
const PROBE_PATH: &str = "sys/policies/acl/any-policy";
/// The most policies, groups and people that are read one by one.
const READS_MAX: usize = 1_000;

/// A person who is about to lose access.
pub(super) struct Departure<'a> {
    pub account: &'a Account,
    /// The IDs of the credentials that are revoked with them.
    pub revoked_ids: &'a [String],
    /// Whether they keep another login.
    pub keeps_login: bool,
}

/// Why the departure leaves an administrator.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cover {
    /// The person is none, or the caller is one. A request fails once its caller is disabled, so two administrators cannot
    /// offboard each other.
    Certain,
    /// There is another one, whom a different caller may be removing now.
    Other,
}

/// One search for another administrator.
struct Search<'a> {
    /// Its unknowns explain a refusal.
    inquiry: Inquiry,
    departure: &'a Departure<'a>,
    /// The people and groups that were examined.
    seen_ids: BTreeSet<String>,
}

impl Departure<'_> {
    /// Fails unless an administrator remains.
    pub(super) async fn check(&self, inquiry: &Inquiry) -> Result<Cover, TaskError> {
        if self.account.person.is_disabled || self.caller_counts(inquiry).await? {
            return Ok(Cover::Certain);
        }
        let mut search = Search {
            inquiry: inquiry.fork(),
            departure: self,
            seen_ids: BTreeSet::from([self.account.person.id.clone()]),
        };
        let own_policies = search.own_policies().await?;
        if own_policies.is_empty() && !search.inquiry.has_unknown() {
            return Ok(Cover::Certain);
        }
        if search.finds_another(own_policies).await? {
            return Ok(Cover::Other);
        }
        let name = &self.account.person.name;
        let reason = match search.inquiry.unknown().first() {
            None => format!("the user {name} is the last administrator."),
            Some(unknown) => format!("the user {name} may be the last administrator. {unknown}"),
        };
        Err(TaskError::conflict(format!(
            "{reason} Make someone else an administrator first, or have an administrator run this"
        )))
    }

    async fn caller_counts(&self, inquiry: &Inquiry) -> Result<bool, TaskError> {
        let (facts, identity) = (
            inquiry.api.facts(),
            inquiry.caller.identity.clone().unwrap_or_default(),
        );
        let is_from_login = identity.method.as_deref().is_some_and(|method| method != "token");
        let is_from_certificate = inquiry.caller.token.as_ref().is_some_and(|token| {
            token.accessor.is_empty()
                || (token.display_name == "temporary-root" && token.policies == ["root"])
        });
        let is_lasting = is_from_login || is_from_certificate || facts.token_namespace != facts.namespace;
        if !is_lasting || (!self.keeps_login && self.is_theirs(&identity)) {
            return Ok(false);
        }
        let mut permissions = Permissions::default();
        permissions.require(PROBE_PATH, &["update"]);
        Ok(permissions.missing(&inquiry.api).await?.is_empty())
    }

    /// Whether they, or a certificate with their name, are behind an identity.
    fn is_theirs(&self, identity: &AuditIdentity) -> bool {
        let (holder, principals) = (Holder::of_account(self.account), self.account.principals());
        identity.chain().any(|link| {
            holder.is(link)
                || link
                    .principal
                    .as_ref()
                    .is_some_and(|name| principals.contains(&name.to_lowercase()))
        })
    }

    fn revokes(&self, kind: &str, id: &str) -> bool {
        self.revoked_ids.contains(&format!("{kind}:{id}"))
    }
}

impl Search<'_> {
    /// The policies that make the departing person an administrator.
    async fn own_policies(&self) -> Result<Vec<String>, TaskError> {
        let (account, holder) = (self.departure.account, Holder::of_account(self.departure.account));
        let (own_tokens, _) = holder.partition(self.tokens(holder.filter()).await?);
        let mut holdings = Holdings::of(&self.inquiry, account, &own_tokens).await?;
        // Their next login can confirm these.
        holdings
            .add_groups(&self.inquiry, &account.stale_group_ids, false)
            .await?;
        let mut names = Vec::new();
        for name in holdings.policies.into_keys() {
            if self.administers(slice::from_ref(&name)).await? {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// Administrators usually share a policy, so the holders of the person's own are examined first.
    async fn finds_another(&mut self, own_policies: Vec<String>) -> Result<bool, TaskError> {
        for name in own_policies.iter().filter(|name| *name != "root") {
            if self.has_other_holder(name).await? {
                return Ok(true);
            }
        }
        for token in self.tokens(vec![("policy", "root".to_owned())]).await? {
            let is_lasting = token.expire_time.is_none() && token.num_uses == 0 && token.orphan;
            // The entity's person may have been offboarded before.
            let is_personal = token.identity.chain().any(|link| link.entity_id.is_some());
            let is_lost =
                self.departure.is_theirs(&token.identity) || self.departure.revokes("token", &token.accessor);
            if is_lasting && !is_personal && !is_lost {
                return Ok(true);
            }
        }
        let names = self.inquiry.api.list("sys/policies/acl").await;
        let mut names = self
            .inquiry
            .tolerate("Other policies", names)?
            .unwrap_or_default();
        // The policies of teams and applications give access only to secrets.
        names.retain(|name| name != "root" && !name.starts_with("team-") && !name.starts_with("app-"));
        names.retain(|name| !own_policies.contains(name));
        if names.len() > READS_MAX {
            self.inquiry
                .note("Other policies", &format!("only {READS_MAX} were read"));
            names.truncate(READS_MAX);
        }
        for name in names {
            if self.administers(slice::from_ref(&name)).await? && self.has_other_holder(&name).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_other_holder(&mut self, policy: &str) -> Result<bool, TaskError> {
        const SUBJECT: &str = "Other administrators";
        let api = self.inquiry.api.clone();
        let holders = api
            .read(&format!("sys/internal/ui/policy-holders/{policy}"))
            .await;
        let holders = self.inquiry.tolerate(SUBJECT, holders)?.flatten();
        let holders: PolicyHolders = holders.map(parse).transpose()?.unwrap_or_default();
        // A role is no administrator, and tokens are searched below.
        if let Some(unknown) = holders
            .unknown
            .iter()
            .find(|unknown| !matches!(unknown.kind.as_str(), "role" | "token"))
        {
            self.inquiry.note(
                SUBJECT,
                &format!(
                    "not every {} was examined, because {}",
                    unknown.kind, unknown.reason
                ),
            );
        }
        let (mut person_ids, mut group_ids) = (Vec::new(), Vec::new());
        for holder in holders.holders {
            match (holder.kind.as_str(), holder.mount) {
                ("entity", _) => person_ids.extend(holder.id),
                ("group", _) => group_ids.extend(holder.id),
                ("user", Some(path)) => {
                    let mount = self.inquiry.auth_mount_above(&format!("{path}users/")).await?;
                    person_ids.extend(mount.map(|mount| format!("{}/{}", mount.accessor, holder.name)));
                }
                _ => {}
            }
        }
        loop {
            while let Some(id) = person_ids.pop() {
                if self.is_new(&id) && self.is_administrator(&id, &[]).await? {
                    return Ok(true);
                }
            }
            let Some(id) = group_ids.pop() else {
                break;
            };
            if self.is_new(&id) {
                let group = api.read_as::<Group>(&format!("identity/group/id/{id}")).await;
                let group = self
                    .inquiry
                    .tolerate(SUBJECT, group)?
                    .flatten()
                    .unwrap_or_default();
                person_ids = group.member_entity_ids;
                group_ids.extend(group.member_group_ids);
            }
        }
        // A valid token shows that a person can log in with a role that has the policy.
        for token in self.tokens(vec![("policy", policy.to_owned())]).await? {
            let (id, is_from_login) = (token.entity_id.clone(), token.identity.created_by.is_none());
            if is_from_login
                && self.is_new(&format!("token of {id}"))
                && self.is_administrator(&id, &[token]).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether this is another enabled person who can log in, and whose policies together make them an administrator.
    async fn is_administrator(&self, id: &str, tokens: &[Token]) -> Result<bool, TaskError> {
        let account = directory::load(&self.inquiry, id).await;
        let Some(account) = self.inquiry.tolerate("Other administrators", account)?.flatten() else {
            return Ok(false);
        };
        let person = &account.person;
        if person.is_disabled || person.is_application || person.id == self.departure.account.person.id {
            return Ok(false);
        }
        let holdings = Holdings::of(&self.inquiry, &account, tokens).await?;
        let can_log_in = holdings
            .login_ids
            .iter()
            .any(|id| !self.departure.revokes("password", id));
        let names: Vec<String> = holdings.policies.into_keys().collect();
        Ok(can_log_in && self.administers(&names).await?)
    }

    /// Whether these policies together allow writing any policy. False if one of them cannot be read.
    async fn administers(&self, names: &[String]) -> Result<bool, TaskError> {
        const SUBJECT: &str = "The rules of some policies";
        if names.iter().any(|name| name == "root") {
            return Ok(true);
        }
        let token = TokenQuery {
            policies: names.to_vec(),
            entity: None,
        };
        let query = AccessQuery {
            tokens: [token].into(),
            paths: vec![PROBE_PATH.to_owned()],
            ..AccessQuery::default()
        };
        let access = effective::try_access(&self.inquiry.api, &query).await;
        let access = self.inquiry.tolerate(SUBJECT, access)?.unwrap_or_default();
        let Some(capabilities) = access.capabilities.get(PROBE_PATH) else {
            self.inquiry
                .note(SUBJECT, "you may not read them, or they could not be evaluated");
            return Ok(false);
        };
        Ok(capabilities.iter().any(|name| name == "update"))
    }

    async fn tokens(&self, filter: tokens::TokenFilter) -> Result<Vec<Token>, TaskError> {
        let found = tokens::search(&self.inquiry.api, &filter).await;
        Ok(self.inquiry.tolerate("Tokens", found)?.unwrap_or_default().tokens)
    }

    fn is_new(&mut self, id: &str) -> bool {
        if self.seen_ids.len() >= READS_MAX {
            self.inquiry.note(
                "Other administrators",
                &format!("only {READS_MAX} people and groups were examined"),
            );
            return false;
        }
        self.seen_ids.insert(id.to_owned())
    }
}
