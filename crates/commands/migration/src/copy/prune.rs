//! Finds the imported objects that no longer exist at the source, and deletes them if `--prune` is set.
//!
//! Invariants: only an object that an import from this source created, and that is unchanged since, is deleted. Its
//! definition is stored in the ledger first. Nothing is deleted after an incomplete listing, or if a role, an entity or a
//! live token would gain a permission by it.

use super::{
    blocked_logins::login_target,
    fields,
    namespace::{NamespaceCopy, gives_access},
    options::Choice,
};
use crate::{
    compare,
    report::{Status, api_command},
    snapshot::{AWS_CLIENT, AWS_IDENTITY, Alias, Fields, Gap, Mount, Namespace, Object, oidc, to_fields},
};
use conclave_client::ClientError;
use conclave_types::credential::PLACEHOLDER_PASSWORD_HASH;
use conclave_types::shell::shell_word;
use futures::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The objects that stay, and why.
pub(super) type Remaining = BTreeMap<Object, &'static str>;

const WOULD_WIDEN: &str =
    "it is not pruned, because that could widen access; delete it yourself if you accept that";
/// The path and accessor of the mount that stands for live tokens in a comparison.
const LIVE_TOKENS: &str = "(live tokens)";
/// Bounds the search for the objects that can be deleted. Each try compares the whole namespace.
const COMPARISONS_MAX: usize = 64;

impl NamespaceCopy<'_> {
    /// The imported objects that were deleted at the source, except quotas.
    pub(super) fn deleted_objects(&self) -> Vec<Object> {
        let is_listed = |object: &&Object| match object {
            // A configuration is deleted with its mount, and every namespace has the other two.
            Object::KvConfig(_) | Object::AuthConfig(_) | Object::Quota(_) | Object::QuotaConfig => false,
            Object::AuthEntry { route, .. } => ![AWS_CLIENT, AWS_IDENTITY].contains(&route.as_str()),
            Object::Oidc(route) => !oidc::is_built_in(route),
            Object::AuthMount(path) => path != "token",
            Object::Policy(name) => name != "default",
            _ => true,
        };
        let recorded_objects = self.ledger.objects(&self.source.path).map(|(object, _)| object);
        let deleted_objects = recorded_objects
            .filter(is_listed)
            .filter(|object| self.is_gone_at_source(object));
        deleted_objects.cloned().collect()
    }

    /// Whether the source lacks an object, and the token would have seen it.
    pub(super) fn is_gone_at_source(&self, object: &Object) -> bool {
        let (mount, object_gaps) = match object.clone() {
            Object::Namespace(_) => (None, vec![Gap::Namespaces]),
            Object::SecretMount(_) | Object::AuthMount(_) => (None, vec![Gap::MountTable]),
            Object::KvConfig(path) => (None, vec![Gap::Config(path)]),
            Object::AuthConfig(path) => (Some(path.clone()), vec![Gap::Config(format!("auth/{path}"))]),
            Object::Crl { mount, .. } => (Some(mount.clone()), vec![Gap::Crls(mount)]),
            Object::Policy(name) => (None, vec![Gap::Policies, Gap::Policy(name)]),
            Object::PasswordPolicy(_) => (None, vec![Gap::PasswordPolicies]),
            Object::Group(_) => (None, vec![Gap::Groups]),
            Object::Entity(_) => (None, vec![Gap::Entities]),
            Object::Role { mount, name, .. } => (
                Some(mount.clone()),
                vec![Gap::Roles(mount.clone()), Gap::Role(mount, name)],
            ),
            Object::Quota(_) | Object::QuotaConfig => (None, vec![Gap::Quotas]),
            Object::AuthEntry { mount, .. } => (Some(mount.clone()), vec![Gap::Entries(mount)]),
            Object::Oidc(route) => (None, vec![Gap::Oidc(oidc::split(&route).0.to_owned())]),
        };
        let gaps = &self.source.gaps;
        let is_mount_hidden = gaps.contains(&Gap::MountTable)
            && mount.is_some_and(|path| !self.source.auth_mounts.contains_key(&path));
        !is_mount_hidden
            && !object_gaps.iter().any(|gap| gaps.contains(gap))
            && object.get(&self.source).is_none()
    }

    /// Deletes what may be deleted of these objects, which are gone at the source.
    pub(super) async fn prune(&mut self, deleted_objects: Vec<Object>) -> Result<Remaining, ClientError> {
        let mut remaining = Remaining::new();
        let (mut simple, mut access_objects, mut mounts) = (Vec::new(), Vec::new(), Vec::new());
        for object in deleted_objects {
            if object.get(&self.destination).is_none() {
                if self.record(&object).is_some_and(|record| record.pruned.is_none()) {
                    let key = self.key(&object);
                    self.ledger.set(key, None);
                }
                continue;
            }
            let reason = match self.reason_to_stay(&object) {
                None if self.is_readable_at_source(&object).await? => continue,
                reason => reason,
            };
            match (reason, &object) {
                (Some(reason), _) => drop(remaining.insert(object, reason)),
                (None, Object::Policy(_) | Object::Group(_) | Object::Entity(_)) => {
                    access_objects.push(object)
                }
                // A mapping can hold a denial.
                (None, _) if object.is_mapping() => access_objects.push(object),
                (None, Object::SecretMount(_) | Object::AuthMount(_)) => mounts.push(object),
                (None, _) => simple.push(object),
            }
        }
        for object in &simple {
            self.delete(object).await?;
        }
        let safe = self.safe_to_delete(&access_objects).await?;
        // An entity goes before its groups, and a policy last, so that no step in between drops a denial.
        access_objects.sort_by(|object, other| other.cmp(object));
        for object in access_objects {
            match safe.contains(&object) {
                true => self.delete(&object).await?,
                false => drop(remaining.insert(object, WOULD_WIDEN)),
            }
        }
        for object in mounts {
            let record = self.record(&object);
            let is_kv = matches!(object, Object::SecretMount(_))
                && record.is_some_and(|record| record.source_accessor.is_some());
            let reason = match is_kv {
                true => "it is not pruned, because a secret in it is not from this source or was changed",
                false => "it is not pruned, because Conclave has more in it",
            };
            match self.is_mount_unused(&object).await? {
                true => self.delete(&object).await?,
                false => drop(remaining.insert(object, reason)),
            }
        }
        self.ledger.save().await?;
        Ok(remaining)
    }

    /// Reports the objects that stay, and the secrets of the KV mounts among them.
    pub(super) async fn report_deleted(&mut self, remaining: Remaining) -> Result<(), ClientError> {
        for (object, reason) in remaining {
            // A mapping goes with its mount.
            if object.get(&self.destination).is_none() {
                continue;
            }
            let (status, detail) = match self.is_active(&object) {
                true => (
                    Status::StillActive,
                    format!("it was deleted at the source; {reason}"),
                ),
                false => (Status::DeletedAtSource, reason.to_owned()),
            };
            let (kind, label) = (self.kind(&object), self.label(&object));
            self.report.record(kind, label, status, detail);
            let source_id = self
                .record(&object)
                .and_then(|record| record.source_accessor.as_deref());
            if let (Object::SecretMount(path), Some(_)) = (&object, source_id) {
                self.sweep_mount(path, None).await?;
            }
        }
        Ok(())
    }

    /// Whether one of Conclave's objects gives access now.
    fn is_active(&self, object: &Object) -> bool {
        match object {
            Object::AuthMount(path) => {
                let mount = self.destination.auth_mounts.get(path);
                mount.is_some_and(|mount| mount.has_mappings() && mount.config.is_some())
                    && !self.is_staged(&Object::AuthConfig(path.clone()))
                    && self.blocks.covering(&login_target(path, None)).is_none()
            }
            _ => gives_access(object) && !self.is_staged(object),
        }
    }

    fn reason_to_stay(&self, object: &Object) -> Option<&'static str> {
        let is_harmless = |gap: &Gap| {
            matches!(
                gap,
                Gap::Namespaces | Gap::Oidc(_) | Gap::PasswordPolicies | Gap::Quotas
            )
        };
        let is_created = self.record(object).is_some_and(|record| record.is_created);
        Some(match object {
            Object::Namespace(_) => "a namespace is never pruned; remove it with `conclave namespace delete`",
            _ if self.disabled_entity(object).is_some() => {
                "it stays, because it is disabled, and its logins would work again without it"
            }
            _ if !is_created => "no import created it, so delete it yourself",
            _ if !self.is_as_imported(object) && !self.is_staged(object) => {
                "it was changed or restored in Conclave, so delete it yourself"
            }
            Object::Crl { .. } => WOULD_WIDEN,
            _ if !self.run.options.prunes => "--prune deletes it",
            _ if self.choice(object) == Some(Choice::Keep) => "--keep protects it",
            Object::Oidc(route) if oidc::is_used(&self.destination, route) => {
                "it is not pruned, because a role, client or provider in Conclave uses it"
            }
            _ if !self.source.gaps.iter().all(is_harmless) => {
                "it is not pruned, because the token may not read everything"
            }
            _ => return None,
        })
    }

    /// A policy can filter a listing, and an object can be created again during a long import.
    async fn is_readable_at_source(&self, object: &Object) -> Result<bool, ClientError> {
        let has_mount = match object {
            Object::Role { mount, .. } | Object::AuthEntry { mount, .. } => {
                self.source.auth_mounts.contains_key(mount)
            }
            _ => true,
        };
        if self.is_deleted || !has_mount {
            return Ok(false);
        }
        match object.read(&self.source_server, &self.source).await {
            Err(ClientError::Denied(_)) => Ok(true),
            fields => Ok(fields?.is_some()),
        }
    }

    async fn is_mount_unused(&self, object: &Object) -> Result<bool, ClientError> {
        let source_id = self
            .record(object)
            .and_then(|record| record.source_accessor.as_deref());
        match (object, source_id) {
            (Object::AuthMount(path), _) => {
                let mount = &self.destination.auth_mounts[path];
                let is_imported = |route: &String| {
                    let (mount, route) = (path.clone(), route.clone());
                    self.record(&Object::AuthEntry { mount, route }).is_some()
                };
                let has_own_mappings = mount.has_mappings() && !mount.entries.keys().all(is_imported);
                Ok(mount.roles.is_empty() && !has_own_mappings)
            }
            (Object::SecretMount(path), Some(_)) => self.has_only_imported_secrets(path).await,
            _ => Ok(false),
        }
    }

    async fn delete(&mut self, object: &Object) -> Result<(), ClientError> {
        self.run.progress.check()?;
        let (kind, label) = (self.kind(object), self.label(object));
        let destination_fields = object.get(&self.destination).unwrap_or_default();
        let (path, mut body) = fields::request(object, &destination_fields, None);
        if matches!(object, Object::Role { directory, .. } if directory == "users") {
            body.insert("password_hash".to_owned(), PLACEHOLDER_PASSWORD_HASH.into());
        }
        let after = match object {
            Object::Role { mount, .. } | Object::AuthEntry { mount, .. }
                if !self.source.auth_mounts.contains_key(mount) =>
            {
                " once its mount exists"
            }
            _ if destination_fields.contains_key(oidc::SECRET_DIGEST) => ", with client_secret=@FILE added",
            _ => "",
        };
        let detail = match object {
            Object::SecretMount(_) | Object::AuthMount(_) => {
                "`conclave mount restore` restores it within 7 days".to_owned()
            }
            _ => format!(
                "to restore it{after}: {} {} --field pruned | {} --body -",
                api_command("read", "", &self.ledger.path),
                shell_word(&format!("key={}", self.key(object))),
                api_command("write", &self.source.path, &path)
            ),
        };
        self.update_record(object, |record| record.pruned = Some(body.into()));
        self.ledger.save().await?;
        if !self.run.options.is_dry_run {
            self.destination_server.delete(&object.url_path()?).await?;
        }
        object.set(&mut self.destination, None);
        // If it is restored, it counts as changed in Conclave.
        self.update_record(object, |record| record.digest = None);
        self.report.record(kind, label, Status::Pruned, detail);
        if matches!(object, Object::Role { .. }) {
            self.report
                .note("Pruning a role or user does not revoke the tokens that Conclave issued for it.");
        }
        Ok(())
    }

    /// The policies, groups and entities whose deletion gives no one a new permission.
    async fn safe_to_delete(&self, candidates: &[Object]) -> Result<BTreeSet<Object>, ClientError> {
        if candidates.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut before = self.destination.clone();
        self.add_live_tokens(&mut before).await?;
        Ok(find_safe(&before, candidates))
    }

    /// A token keeps its policies and its entity when its role changes. So the comparison gets a mount with one user for each
    /// set of policies in use, and one for each entity with the policies of its tokens.
    async fn add_live_tokens(&self, namespace: &mut Namespace) -> Result<(), ClientError> {
        #[derive(Deserialize)]
        struct Token {
            policies: Option<BTreeSet<String>>,
            identity_policies: Option<BTreeSet<String>>,
            entity_id: Option<String>,
        }
        let server = &self.destination_server;
        let accessors = server
            .names_at_once("auth/token/accessors")
            .await?
            .unwrap_or_default();
        let lookups = stream::iter(accessors).map(|accessor| async move {
            match server
                .query::<Token>("auth/token/lookup-accessor", &json!({ "accessor": accessor }))
                .await
            {
                // It has expired since the listing.
                Err(ClientError::Denied(_) | ClientError::Invalid(_)) => Ok(None),
                token => token,
            }
        });
        let mut lookups = lookups.buffer_unordered(self.run.options.concurrency);
        let mut roles = BTreeMap::new();
        while let Some(token) = lookups.try_next().await? {
            let Some(token) = token else { continue };
            let mut policies = token.policies.unwrap_or_default();
            if policies.contains("root") {
                continue;
            }
            if let Some(entity) = token.entity_id.and_then(|id| namespace.entities.get_mut(&id)) {
                let name = format!("{}/{}", entity.id, fields::digest_of(&policies));
                if roles.insert(name.clone(), user_with(&policies)).is_none() {
                    entity.aliases.push(Alias {
                        mount_accessor: LIVE_TOKENS.to_owned(),
                        name,
                        ..Alias::default()
                    });
                }
            }
            policies.extend(token.identity_policies.unwrap_or_default());
            roles.insert(fields::digest_of(&policies), user_with(&policies));
        }
        let mount = Mount {
            engine: "userpass".to_owned(),
            accessor: LIVE_TOKENS.to_owned(),
            roles,
            ..Mount::default()
        };
        namespace.auth_mounts.insert(LIVE_TOKENS.to_owned(), mount);
        Ok(())
    }
}

fn user_with(policies: &BTreeSet<String>) -> Fields {
    to_fields(&json!({"token_policies": policies, "token_no_default_policy": true}))
}

/// Tries all candidates together, and halves any batch that would widen access.
fn find_safe(before: &Namespace, candidates: &[Object]) -> BTreeSet<Object> {
    let (mut after, mut safe, mut batches) = (before.clone(), BTreeSet::new(), vec![candidates]);
    for _ in 0..COMPARISONS_MAX {
        let Some(batch) = batches.pop() else { break };
        batch.iter().for_each(|object| object.set(&mut after, None));
        let comparison = compare::permissions(before, &after);
        let mut findings = comparison.roles.values().chain(comparison.entities.values());
        if findings.all(|finding| finding.verdict.is_safe()) {
            safe.extend(batch.iter().cloned());
            continue;
        }
        batch
            .iter()
            .for_each(|object| object.set(&mut after, object.get(before)));
        if batch.len() > 1 {
            let (first, second) = batch.split_at(batch.len() / 2);
            batches.extend([second, first]);
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_stays_while_a_role_needs_its_denial() {
        let mut namespace = Namespace::default();
        for (name, path, capability) in [
            ("all", "kv/*", "read"),
            ("deny", "kv/hr/*", "deny"),
            ("extra", "other/*", "read"),
            ("unused", "kv/a", "deny"),
        ] {
            let text = format!("path {path:?} {{ capabilities = [{capability:?}] }}");
            namespace.policies.insert(name.to_owned(), text);
        }
        let user =
            to_fields(&json!({"token_policies": ["all", "deny", "extra"], "token_no_default_policy": true}));
        let mount = Mount {
            engine: "userpass".to_owned(),
            roles: [("ada".to_owned(), user)].into(),
            ..Mount::default()
        };
        namespace.auth_mounts.insert("userpass".to_owned(), mount);
        let policy = |name: &str| Object::Policy(name.to_owned());
        let safe = find_safe(&namespace, &["deny", "extra", "unused"].map(policy));
        assert_eq!(safe, ["extra", "unused"].map(policy).into());
    }
}
