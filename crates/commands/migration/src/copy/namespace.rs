//! The state and the order of steps for one namespace.

use super::{
    Run,
    blocks::Blocks,
    change::Applied,
    ledger::{Ledger, Record},
    login_blocks::LoginBlocks,
    oidc,
    options::Choice,
    unsupported::Restrictions,
};
use crate::{
    accessors::AccessorMap,
    report::{Kind, Report, Status},
    server::{Server, full_path},
    snapshot::{Gap, Mount, Namespace, Object, normalize, read_namespace},
};
use conclave_client::ClientError;
use futures::FutureExt;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// A namespace that is still to be copied.
pub(super) struct PendingNamespace {
    pub(super) path: String,
    /// False if a dry run would have created it.
    pub(super) exists: bool,
    /// It was imported earlier, and no longer exists at the source.
    pub(super) is_deleted: bool,
    /// Those of the namespaces above it.
    pub(super) restrictions: Restrictions,
}

/// The copy of one namespace. The modules for each kind of object add their steps to it.
pub(super) struct NamespaceCopy<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) ledger: &'a mut Ledger,
    pub(super) report: &'a mut Report,
    pub(super) source_server: Server,
    pub(super) destination_server: Server,
    pub(super) source: Namespace,
    /// It follows each write. In a dry run it becomes what the destination would be.
    pub(super) destination: Namespace,
    pub(super) is_deleted: bool,
    pub(super) accessors: AccessorMap,
    /// The objects that failed to move. Nothing that depends on one is activated.
    pub(super) failed_objects: BTreeMap<Object, Status>,
    /// The objects that differ by the operator's choice.
    pub(super) kept_objects: BTreeSet<Object>,
    /// The mounts, namespaces and roles that this run created.
    pub(super) created_objects: BTreeSet<Object>,
    /// Conclave's accessors of the tokens and secret IDs in the credentials file, which are looked up by value.
    pub(super) checked_accessors: BTreeSet<String>,
    pub(super) login_blocks: LoginBlocks,
    pub(super) restrictions: Restrictions,
    pub(super) blocks: Blocks,
    /// The status and detail of each role or auth configuration that failed to move, also if `--keep` accepts that.
    pub(super) held_logins: BTreeMap<Object, (Status, String)>,
    /// The LDAP mounts that lack their `bindpass`.
    pub(super) mounts_without_password: BTreeSet<String>,
}

impl<'a> NamespaceCopy<'a> {
    /// Reads the namespace from both servers.
    pub(super) async fn read(
        run: &'a Run<'a>,
        namespace: &PendingNamespace,
        ledger: &'a mut Ledger,
        report: &'a mut Report,
    ) -> Result<Self, ClientError> {
        let (path, concurrency) = (&namespace.path, run.options.concurrency);
        let mut source = Namespace {
            path: path.clone(),
            ..Namespace::default()
        };
        if !namespace.is_deleted {
            let server = run.source.in_namespace(path)?;
            let was_valid = server.is_token_valid().await?;
            source = match read_namespace(&server, path, "the source", concurrency, run.progress).await {
                Err(ClientError::Denied(_)) if !path.is_empty() => Namespace {
                    gaps: [Gap::Everything].into(),
                    ..source
                },
                source => source?,
            };
            if was_valid && !source.gaps.is_empty() && !server.is_token_valid().await? {
                return Err(ClientError::Denied(
                    "the source token has expired or was revoked".to_owned(),
                ));
            }
        }
        let mut destination = match namespace.exists {
            true => {
                let server = run.destination.in_namespace(path)?;
                read_namespace(&server, path, "Conclave", concurrency, run.progress).await?
            }
            false => new_namespace(path),
        };
        source.server_version = run.source_status.source_version();
        destination
            .server_version
            .clone_from(&run.destination_status.version);
        let server = run.destination.in_namespace(path)?;
        Ok(Self {
            blocks: Blocks::read(&server, &run.source_status.cluster_id, run.options.is_dry_run).await?,
            is_deleted: namespace.is_deleted,
            restrictions: namespace.restrictions.clone(),
            ..Self::new(run, source, destination, ledger, report)?
        })
    }

    pub(super) fn new(
        run: &'a Run<'a>,
        source: Namespace,
        destination: Namespace,
        ledger: &'a mut Ledger,
        report: &'a mut Report,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            run,
            ledger,
            report,
            source_server: run.source.in_namespace(&source.path)?,
            destination_server: run.destination.in_namespace(&source.path)?,
            source,
            destination,
            is_deleted: false,
            accessors: AccessorMap::default(),
            failed_objects: BTreeMap::new(),
            kept_objects: BTreeSet::new(),
            created_objects: BTreeSet::new(),
            checked_accessors: BTreeSet::new(),
            login_blocks: LoginBlocks::default(),
            restrictions: Restrictions::default(),
            blocks: Blocks::default(),
            held_logins: BTreeMap::new(),
            mounts_without_password: BTreeSet::new(),
        })
    }

    /// Copies everything but quotas, and returns the namespaces below.
    pub(super) async fn copy(&mut self) -> Result<Vec<PendingNamespace>, ClientError> {
        self.report_gaps();
        if self.source.gaps.contains(&Gap::Everything) {
            return Ok(Vec::new());
        }
        self.report_unsupported().await?;
        self.report_server_settings().await?;
        self.copy_mounts().await?;
        // Keys come before policies, because a caller who may encrypt could create another key of the same name.
        self.copy_transit_mounts().await?;
        self.copy_ssh_mounts().await?;
        self.copy_pki_mounts().boxed_local().await?;
        // A deleted role goes first, because the source may have widened its policies since.
        let (roles, others) = self.deleted_objects().into_iter().partition(gives_access);
        let mut remaining = self.prune(roles).await?;
        self.copy_policies().await?;
        // Connections name password policies.
        self.copy_dynamic_mounts().boxed_local().await?;
        self.copy_identities().await?;
        // An entity or a policy that was deleted at the source can make a role wider here, so it goes before the roles
        // are compared. One that still restricts a role can go only after that role's update.
        let others = self.prune(others).await?;
        let (changes, mut planned_comparison) = self.plan_roles();
        let mapped_mounts = self.plan_mapped_mounts(&mut planned_comparison);
        // An active role follows its policies immediately. A new one waits until there are secrets to read.
        let (new, active) = changes.into_iter().partition(|change| self.needs_staging(change));
        let (new_mounts, active_mounts) = mapped_mounts.into_iter().partition(|mount| mount.is_new);
        self.copy_roles(active).await?;
        self.block_logins(&planned_comparison).await?;
        self.copy_mapped_mounts(active_mounts).boxed_local().await?;
        self.copy_secrets().await?;
        self.copy_roles(new).await?;
        self.copy_mapped_mounts(new_mounts).boxed_local().await?;
        self.copy_oidc().boxed_local().await?;
        remaining.extend(self.prune(others.into_keys().collect()).await?);
        self.report_deleted(remaining).await?;
        let mut comparison = self.compare_permissions(planned_comparison);
        self.settle_login_blocks(&comparison).await?;
        for (block, state) in self.blocks.all() {
            self.report.block(&self.source.path, block, state);
        }
        self.copy_credentials(&comparison).await?;
        self.report_revoked_credentials().await?;
        self.add_login_differences(&mut comparison);
        self.report.permissions(&self.source, comparison);
        self.copy_child_namespaces().await
    }

    async fn copy_child_namespaces(&mut self) -> Result<Vec<PendingNamespace>, ClientError> {
        let children = self.source.children.iter();
        let changes = children.map(|(name, fields)| {
            let object = Object::Namespace(name.clone());
            let is_default = self.has_no_settings(&object);
            self.plan(object, fields.clone(), is_default)
        });
        let changes = changes.collect();
        self.apply_namespaces(changes).await?;
        let mut pending = Vec::new();
        for name in self.destination.children.keys() {
            let object = Object::Namespace(name.clone());
            let is_deleted = self.record(&object).is_some() && self.is_gone_at_source(&object);
            if is_deleted || self.source.children.contains_key(name) {
                pending.push(PendingNamespace {
                    path: full_path(&self.source.path, name),
                    exists: !(self.run.options.is_dry_run && self.created_objects.contains(&object)),
                    is_deleted,
                    restrictions: self.restrictions.clone(),
                });
            }
        }
        Ok(pending)
    }

    /// Lists what the source token may not read.
    fn report_gaps(&mut self) {
        for gap in self.source.gaps.clone() {
            let object = match &gap {
                Gap::Policy(name) => Some(Object::Policy(name.clone())),
                Gap::Role(mount, name) => Some(self.role_object(mount, name)),
                Gap::Config(path) => Some(match path.strip_prefix("auth/") {
                    Some(mount) => Object::AuthConfig(mount.to_owned()),
                    None => Object::KvConfig(path.clone()),
                }),
                _ => None,
            };
            if let Some(object) = object {
                self.hold(
                    object,
                    Status::Unreadable,
                    "the source token may not read it".to_owned(),
                );
                continue;
            }
            let (kind, path) = match &gap {
                // `copy_oidc` reports it.
                Gap::Oidc(_) => continue,
                Gap::Entries(mount) => {
                    let directories = self
                        .source
                        .auth_mounts
                        .get(mount)
                        .and_then(Mount::mapping_directories);
                    match directories {
                        Some([groups, users]) => {
                            (Kind::Mapping, format!("auth/{mount}/{{{groups},{users}}}"))
                        }
                        None => (Kind::Config, format!("auth/{mount}/config/*")),
                    }
                }
                Gap::Everything => (Kind::Namespace, "*".to_owned()),
                Gap::Namespaces => (Kind::Namespace, "sys/namespaces".to_owned()),
                Gap::MountTable => (Kind::SecretsEngine, "sys/mounts".to_owned()),
                Gap::Entities => (Kind::Entity, "identity/entity/id".to_owned()),
                Gap::Groups => (Kind::Group, "identity/group/id".to_owned()),
                Gap::Roles(mount) => (Kind::Role, self.role_object(mount, "").path()),
                Gap::Crls(mount) => (Kind::Crl, format!("auth/{mount}/crls")),
                Gap::PasswordPolicies => (Kind::PasswordPolicy, "sys/policies/password".to_owned()),
                Gap::Quotas => (Kind::Quota, "sys/quotas".to_owned()),
                _ => (Kind::Policy, "sys/policies/acl".to_owned()),
            };
            if matches!(gap, Gap::Everything | Gap::Namespaces | Gap::MountTable) {
                self.report.note("Nothing is blocked in mounts and namespaces that the source token cannot see. Terraform would create their roles \
                     without the source's restrictions, and new keys.");
            }
            let detail = match gap {
                Gap::MountTable => {
                    "the source token may not read sys/mounts or sys/auth, so mounts may be missing"
                }
                _ => "the source token may not list or read all of these",
            };
            let path = full_path(&self.source.path, path.trim_end_matches('/'));
            self.report.record(kind, path, Status::Unreadable, detail);
        }
    }

    /// Reports an object that is not written.
    pub(super) fn hold(&mut self, object: Object, status: Status, detail: String) {
        self.finish(Applied {
            object,
            status,
            detail,
        });
    }

    /// Whether the operator chose Conclave's object, in this run or an earlier one.
    pub(super) fn is_kept(&self, outcome: &Applied) -> bool {
        outcome.status == Status::Kept
            || outcome.has_failed() && self.choice(&outcome.object) == Some(Choice::Keep)
    }

    /// Reports an object's result. With `--keep`, the operator accepts that it did not move.
    pub(super) fn finish(&mut self, outcome: Applied) {
        let (has_failed, is_kept) = (outcome.has_failed(), self.is_kept(&outcome));
        let Applied {
            object,
            mut status,
            detail,
        } = outcome;
        if has_failed && matches!(object, Object::Role { .. } | Object::AuthConfig(_)) {
            self.held_logins.insert(object.clone(), (status, detail.clone()));
        }
        if is_kept {
            status = Status::Kept;
        } else if status == Status::Blocked
            && self.restrictions.explain(&detail)
            && self.stays_active(&object)
        {
            status = Status::StillActive;
        }
        let (kind, label) = (self.kind(&object), self.label(&object));
        self.report.record(kind, label, status, detail);
        match status {
            Status::Created if kind != Kind::Entity => drop(self.created_objects.insert(object)),
            Status::Created | Status::Updated | Status::Unchanged => {}
            Status::Kept => drop(self.kept_objects.insert(object)),
            _ => drop(self.failed_objects.insert(object, status)),
        }
    }

    /// The status and reason for an object that depends on `dependency`, if that failed to move.
    pub(super) fn obstacle(&self, dependency: &Object) -> Option<(Status, String)> {
        let status = match self.failed_objects.get(dependency)? {
            Status::Unreadable => Status::Unreadable,
            _ => Status::Blocked,
        };
        Some((status, format!("it depends on {}", self.label(dependency))))
    }

    /// Whether Conclave has the object, with no setting.
    pub(super) fn has_no_settings(&self, object: &Object) -> bool {
        let destination_fields = object.get(&self.destination);
        destination_fields
            .is_some_and(|destination_fields| super::fields::are_unset(object, &destination_fields))
    }

    pub(super) fn choice(&self, object: &Object) -> Option<Choice> {
        self.run.options.choices.of(&self.label(object))
    }

    /// The object's path in the report and in the operator's choices. It names an entity or a group, not its ID.
    pub(super) fn label(&self, object: &Object) -> String {
        let sides = [&self.source, &self.destination];
        let kind_and_name = match object {
            Object::Entity(id) => sides
                .iter()
                .find_map(|side| Some(("entity", &side.entities.get(id)?.name))),
            Object::Group(id) => sides
                .iter()
                .find_map(|side| Some(("group", &side.groups.get(id)?.name))),
            _ => None,
        };
        match kind_and_name {
            Some((kind, name)) => full_path(&self.source.path, &format!("identity/{kind}/name/{name}")),
            None => self.key(object),
        }
    }

    pub(super) fn kind(&self, object: &Object) -> Kind {
        match object {
            Object::Namespace(_) => Kind::Namespace,
            Object::SecretMount(_) => Kind::SecretsEngine,
            Object::AuthMount(_) => Kind::AuthMount,
            Object::KvConfig(_) | Object::AuthConfig(_) | Object::QuotaConfig => Kind::Config,
            Object::Crl { .. } => Kind::Crl,
            Object::Policy(_) => Kind::Policy,
            Object::PasswordPolicy(_) => Kind::PasswordPolicy,
            Object::Group(_) => Kind::Group,
            Object::Entity(_) => Kind::Entity,
            Object::Role { directory, .. } if directory == "users" => Kind::User,
            Object::Role { .. } => Kind::Role,
            Object::Quota(_) => Kind::Quota,
            Object::AuthEntry { .. } if object.is_mapping() => Kind::Mapping,
            Object::AuthEntry { .. } => Kind::Config,
            Object::Oidc(route) => oidc::kind(route),
        }
    }

    /// A role of one of the source's auth mounts, or the configuration that stands for one.
    pub(super) fn role_object(&self, mount: &str, name: &str) -> Object {
        if self
            .source
            .auth_mounts
            .get(mount)
            .is_some_and(Mount::has_mappings)
        {
            return Object::AuthConfig(mount.to_owned());
        }
        let directory = self
            .source
            .auth_mounts
            .get(mount)
            .and_then(|mount| mount.role_directory());
        Object::Role {
            mount: mount.to_owned(),
            directory: directory.unwrap_or("role").to_owned(),
            name: name.to_owned(),
        }
    }

    /// The object's key in the ledger.
    pub(super) fn key(&self, object: &Object) -> String {
        full_path(&self.source.path, &object.path())
    }

    pub(super) fn record(&self, object: &Object) -> Option<&Record> {
        self.ledger.get(&self.key(object))
    }

    pub(super) fn update_record(&mut self, object: &Object, update: impl FnOnce(&mut Record)) {
        let mut record = self.record(object).cloned().unwrap_or_default();
        update(&mut record);
        record.namespace.clone_from(&self.source.path);
        record.object = Some(object.clone());
        let key = self.key(object);
        self.ledger.set(key, Some(record));
    }

    /// Starts a step of the progress display.
    pub(super) fn start_step(&self, verb: &str, path: &str, total: usize) {
        let step = format!("{verb} {}", full_path(&self.source.path, path));
        self.run.progress.start(step, total);
    }
}

/// Whether an object lets someone log in or get a token.
pub(super) fn gives_access(object: &Object) -> bool {
    match object {
        Object::Role { .. } => true,
        Object::Oidc(route) => matches!(
            oidc::kind(route),
            Kind::OidcRole | Kind::OidcClient | Kind::OidcProvider
        ),
        _ => object.is_mapping(),
    }
}

/// What a namespace has when it is created.
fn new_namespace(path: &str) -> Namespace {
    let mut namespace = Namespace {
        path: path.to_owned(),
        ..Namespace::default()
    };
    let entry =
        json!({"type": "token", "accessor": "auth_token_new", "description": "token based credentials"});
    Object::AuthMount("token".to_owned()).set(&mut namespace, Some(normalize::mount(&entry, true)));
    let default = conclave_vault_policy::DEFAULT.to_owned();
    namespace.policies.insert("default".to_owned(), default);
    namespace
}
