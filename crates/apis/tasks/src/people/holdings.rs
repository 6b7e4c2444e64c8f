//! A person's groups, and the policies of a person or application.

use super::{
    directory::{Account, USERPASS, user_id},
    inquiry::{Inquiry, parse},
    mappings,
    tokens::Token,
};
use crate::TaskError;
use conclave_proto::tasks::people::{Application, HeldPolicy, Membership, PolicyRule};
use conclave_vault_client::objects::{Group, Role};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

/// Each group and policy takes one request.
const READS_MAX: usize = 500;
const RULES_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Holdings {
    pub groups: Vec<Membership>,
    /// The sources of each policy.
    pub policies: BTreeMap<String, BTreeSet<String>>,
    /// The logins that still exist, each as `ACCESSOR/NAME`.
    pub login_ids: Vec<String>,
}

impl Holdings {
    /// What a person has through their entity, groups, users, the roles of their last logins, and these tokens.
    pub(super) async fn of(
        inquiry: &Inquiry,
        account: &Account,
        tokens: &[Token],
    ) -> Result<Self, TaskError> {
        let mut holdings = Self::default();
        holdings.add(account.policies.clone(), "entity");
        holdings
            .add_groups(inquiry, &account.direct_group_ids, false)
            .await?;
        holdings
            .add_groups(inquiry, &account.inherited_group_ids, true)
            .await?;
        for login in account
            .person
            .logins
            .iter()
            .filter(|login| !login.mount.is_empty())
        {
            let (path, source) = match (Application::directory(&login.mount, &login.method), &login.role) {
                _ if login.method == USERPASS => (
                    format!("{}users/{}", login.mount, login.name),
                    format!("user {}", login.name),
                ),
                (Some(directory), Some(role)) => (format!("{directory}{role}"), format!("role {role}")),
                _ if login.method == "token" => continue,
                _ if mappings::has_mappings(&login.method) => {
                    if mappings::add_policies(&mut holdings, inquiry, account, login)
                        .boxed()
                        .await?
                    {
                        holdings.login_ids.push(user_id(login));
                    }
                    continue;
                }
                _ => {
                    holdings.login_ids.push(user_id(login));
                    continue;
                }
            };
            let subject = format!("The policies of {source}");
            if let Some(record) = inquiry
                .tolerate(&subject, inquiry.api.read_as::<Role>(&path).await)?
                .flatten()
            {
                holdings.add(record.token_policies, &source);
                if record.password_set != Some(false) {
                    holdings.login_ids.push(user_id(login));
                }
            }
        }
        holdings.add_tokens(tokens);
        Ok(holdings)
    }

    pub(super) fn add(&mut self, policies: Vec<String>, source: &str) {
        for policy in policies {
            self.policies.entry(policy).or_default().insert(source.to_owned());
        }
    }

    /// Adds the policies that only tokens have, for example from before a role was changed.
    pub(super) fn add_tokens(&mut self, tokens: &[Token]) {
        for policy in tokens.iter().flat_map(|token| &token.policies) {
            if !self.policies.contains_key(policy) {
                self.add(vec![policy.clone()], "token");
            }
        }
    }

    pub(super) async fn add_groups(
        &mut self,
        inquiry: &Inquiry,
        ids: &[String],
        is_inherited: bool,
    ) -> Result<(), TaskError> {
        const SUBJECT: &str = "The names and policies of some groups";
        for id in ids {
            let mut group = None;
            if self.groups.len() < READS_MAX {
                let result = inquiry
                    .api
                    .read_as::<Group>(&format!("identity/group/id/{id}"))
                    .await;
                group = inquiry.tolerate(SUBJECT, result)?.flatten();
            } else {
                inquiry.note(SUBJECT, &format!("only {READS_MAX} were read"));
            }
            let provider_group = group
                .as_ref()
                .map(|group| group.alias.name.clone())
                .filter(|name| !name.is_empty());
            if let Some(group) = &group {
                self.add(group.policies.clone(), &format!("group {}", group.name));
            }
            self.groups.push(Membership {
                id: id.clone(),
                name: group.as_ref().map(|group| group.name.clone()),
                is_external: group.is_some_and(|group| group.kind == "external"),
                is_inherited,
                provider_group,
                ..Membership::default()
            });
        }
        Ok(())
    }

    /// The policies with their rules.
    pub(super) async fn describe(&self, inquiry: &Inquiry) -> Result<Vec<HeldPolicy>, TaskError> {
        let mut policies = Vec::new();
        for (name, sources) in &self.policies {
            let mut rules = match name.as_str() {
                "default" | "root" => Some(Vec::new()),
                _ if policies.len() >= READS_MAX => None,
                _ => read_rules(inquiry, name).await?,
            };
            if let Some(rules) = rules.as_mut().filter(|rules| rules.len() > RULES_MAX) {
                inquiry.note(
                    "Further rules",
                    &format!("only the first {RULES_MAX} of a policy are shown"),
                );
                rules.truncate(RULES_MAX);
            }
            policies.push(HeldPolicy {
                name: name.clone(),
                via: sources.iter().cloned().collect(),
                rules,
            });
        }
        Ok(policies)
    }
}

/// `None` if the policy cannot be read.
async fn read_rules(inquiry: &Inquiry, name: &str) -> Result<Option<Vec<PolicyRule>>, TaskError> {
    let path = format!("sys/policies/acl/{name}");
    let result = inquiry.api.query(&path, &[("outline", "true")]).await;
    Ok(match inquiry.tolerate("The rules of some policies", result)? {
        None => None,
        Some(None) => Some(Vec::new()),
        Some(Some(mut data)) => parse(data["rules"].take())?,
    })
}
