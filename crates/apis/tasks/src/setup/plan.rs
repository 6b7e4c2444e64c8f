//! Compares a setup with what is wanted. Planning changes nothing, and continues after a problem, so that one error can name
//! all missing permissions or all conflicting objects.

use super::{
    SetupKind, SetupName,
    apply::{Change, Changes},
    issued::{self, LostAccess},
    moved,
    objects::{self, ExistingObject, OwnedObject, SharedObject},
    preview,
    record::{Phase, Record, StoredPolicy},
    removal::{self, Removal},
    rules::Rules,
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::tasks::{SetupState, SetupStatus, Step, StepOutcome, TaskReport};
use futures::{FutureExt, future::BoxFuture};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// What is known while a task is planned.
pub(crate) struct Plan {
    pub(crate) setup: SetupName,
    pub(crate) namespace_option: String,
    pub(crate) permissions: Permissions,
    pub(crate) removal: Removal,
    /// The new [`Record::accessors`].
    pub(super) accessors: BTreeMap<String, String>,
    /// The keys of the grants whose mount was replaced, unless the request accepts that.
    pub(super) replaced_grants: BTreeSet<String>,
    pub(super) policy: Option<StoredPolicy>,
    /// The recorded path of the auth method, if that has moved since.
    pub(crate) moved_from: Option<String>,
    /// The shared objects to create, in order.
    pub(super) shared: Vec<SharedObject>,
    pub(super) report: TaskReport,
    /// The first reason why the request cannot be carried out.
    rejection: Option<TaskError>,
    /// One sentence for each object that is in the way.
    conflicts: Vec<String>,
}

/// Whether a request may find the setup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expectation {
    /// It does not exist, is unfinished, or already has the wanted settings.
    New,
    Existing,
    Either,
}

/// How the logins of single sign-on end. Each variant has the auth method's path.
pub(crate) enum AuthRemoval {
    Method(String),
    /// The method has other uses, so only the tokens of the task's role are revoked.
    RoleTokens(String),
    /// Nothing shows that the method is still the task's, or the caller may not delete it.
    Replaced(String),
}

/// A setup as it should be.
pub(crate) struct Wanted<S> {
    pub(crate) settings: S,
    pub(crate) rules: Rules,
    /// In the order in which to write them.
    pub(crate) objects: Vec<OwnedObject>,
}

/// The result of adding or changing a setup.
pub(crate) struct Applied<S> {
    pub(crate) report: TaskReport,
    pub(crate) settings: S,
    pub(crate) status: SetupStatus,
    /// Whether the task only took access away.
    pub(crate) is_removal: bool,
}

impl Plan {
    /// Reads the setup's policy.
    pub(crate) async fn begin(api: &Api, setup: SetupName, dry_run: bool) -> Result<Self, TaskError> {
        let mut permissions = Permissions::default();
        let view = permissions.read(api, &setup.policy_path()).await?;
        let mut plan = Self {
            namespace_option: api.namespace_option(),
            moved_from: None,
            removal: Removal::default(),
            accessors: BTreeMap::new(),
            replaced_grants: BTreeSet::new(),
            policy: view.map(|view| StoredPolicy::from_view(&setup, &view)),
            setup,
            permissions,
            shared: Vec::new(),
            report: TaskReport {
                dry_run,
                ..TaskReport::default()
            },
            rejection: None,
            conflicts: Vec::new(),
        };
        moved::follow(api, &mut plan).boxed().await?;
        Ok(plan)
    }

    pub(crate) fn record(&self) -> Option<&Record> {
        self.policy.as_ref()?.record.as_ref()
    }

    pub(crate) fn has_policy(&self) -> bool {
        self.policy.is_some()
    }

    pub(crate) fn phase(&self) -> Option<Phase> {
        self.record().map(|record| record.phase)
    }

    /// The settings of the last task, which may have been interrupted.
    pub(crate) fn settings<S: DeserializeOwned>(&self) -> Option<S> {
        self.policy.as_ref()?.settings()
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.report.dry_run
    }

    /// Notes why the task must fail. After a denied read, the denial is reported instead, because it may be the cause.
    pub(crate) fn reject(&mut self, error: TaskError) {
        self.rejection.get_or_insert(error);
    }

    pub(crate) fn warn(&mut self, warning: String) {
        self.report.warnings.push(warning);
    }

    /// Plans to create a shared object.
    pub(crate) fn create_shared(&mut self, object: SharedObject, capabilities: &[&'static str]) {
        self.permissions.require(&object.path, capabilities);
        self.shared.push(object);
    }

    /// Reports a shared object that exists.
    pub(crate) fn reuse(&mut self, kind: &str, path: String) {
        self.report.steps.push(Step {
            kind: kind.to_owned(),
            path,
            outcome: StepOutcome::Unchanged,
            data: None,
        });
    }

    /// Fails the task if the setup has another revision than the one that the caller saw.
    pub(crate) fn require_revision(&mut self, revision: Option<&str>) {
        let current = self.policy.as_ref().map(|policy| policy.revision.as_str());
        if revision.is_some() && current.is_some() && revision != current {
            self.reject(concurrent_change(&self.setup));
        }
    }

    /// Adds or changes the setup.
    pub(crate) async fn apply<S: Serialize + DeserializeOwned>(
        self,
        api: &Api,
        expectation: Expectation,
        wanted: Wanted<S>,
    ) -> Result<Applied<S>, TaskError> {
        let Wanted {
            settings,
            rules,
            objects,
        } = wanted;
        let settings = json!(settings);
        let applied = self
            .apply_json(
                api,
                expectation,
                Wanted {
                    settings,
                    rules,
                    objects,
                },
            )
            .await?;
        Ok(Applied {
            report: applied.report,
            settings: serde_json::from_value(applied.settings)
                .expect("only IDs in the settings were replaced"),
            status: applied.status,
            is_removal: applied.is_removal,
        })
    }

    fn apply_json(
        mut self,
        api: &Api,
        expectation: Expectation,
        wanted: Wanted<Value>,
    ) -> BoxFuture<'_, Result<Applied<Value>, TaskError>> {
        async move {
            self.check_expectation(expectation, &wanted.settings);
            removal::compare_grants(api, &mut self, &wanted.settings, &wanted.rules).await?;
            let mut changes = self.compare(api, wanted.objects).await?;
            if !self.removal.only_takes_away() || self.record().is_none() {
                self.check_policy();
            } else if let Some(policy) = self.policy.as_ref().filter(|policy| policy.is_edited) {
                changes.edited_rules = Some(self.removal.subtract_rules(&policy.body, &wanted.rules));
            }
            (changes.settings, changes.rules) = (wanted.settings, wanted.rules);
            let is_repetition = expectation == Expectation::Existing
                && self
                    .record()
                    .is_some_and(|record| record.settings == changes.settings);
            changes.accessors.clone_from(&self.accessors);
            if !changes.is_empty(&self) {
                self.permissions.require(&self.setup.policy_path(), &["update"]);
            }
            self.check(api).await?;
            preview::add(api, &mut self, &changes).boxed().await;
            let (setup, removal) = (&self.setup, &self.removal);
            let mut losses = removal.lost_access(api, setup, false).await?;
            if (is_repetition || removal.has_earlier_end) && !self.is_dry_run() {
                losses.push(LostAccess::review());
            }
            let (mut report, revision) = changes.apply(api, &self).await?;
            issued::revoke_or_list(api, setup, &losses, &mut report)
                .boxed()
                .await;
            if changes.keeps_edits() && !report.dry_run {
                let remaining = removal
                    .remaining_access(api, setup, self.policy.as_ref(), &mut report.warnings)
                    .boxed()
                    .await?;
                TaskError::unless_removed(&remaining, &report)?;
            }
            let state = if changes.keeps_edits() {
                SetupState::Edited
            } else if !self.replaced_grants.is_empty() {
                SetupState::Incomplete
            } else {
                SetupState::Complete
            };
            Ok(Applied {
                report,
                settings: changes.settings,
                status: SetupStatus {
                    state,
                    revision,
                    ..SetupStatus::default()
                },
                is_removal: removal.only_takes_away(),
            })
        }
        .boxed()
    }

    /// Removes the setup, and then ends the logins of `auth`. The report has no steps if there is no setup.
    pub(crate) async fn remove(
        mut self,
        api: &Api,
        auth: Option<AuthRemoval>,
    ) -> Result<TaskReport, TaskError> {
        let is_sso = self.setup.kind == SetupKind::Sso;
        self.removal.takes_away = true;
        removal::compare_grants(api, &mut self, &Value::Null, &Rules::default()).await?;
        let mut changes = self.compare(api, Vec::new()).await?;
        if changes.objects.is_empty() {
            for (path, view) in removal::marked_objects(api, &self.setup).await? {
                self.delete_edited(&mut changes, path, view);
            }
        }
        // A policy without a header is not the task's, unless its group, role or auth method shows that it was replaced.
        if changes.objects.is_empty()
            && auth.is_none()
            && self.policy.as_ref().is_some_and(|policy| !policy.is_managed)
        {
            self.check_policy();
        }
        if is_sso && self.record().is_none() && auth.is_none() {
            changes.remaining.push("the auth method remains, because the policy's header no longer names it; `conclave auth delete` deletes it".to_owned());
        }
        match auth { Some(AuthRemoval::Method(auth_path)) => {
            // A role that was replaced goes with its auth method.
            changes
                .remaining
                .retain(|clause| !clause.contains(&format!(" auth/{auth_path}/")));
            self.warn(format!(
                "everyone who logged in at auth/{auth_path}/ is a new person after a new setup, so teams must name them again"
            ));
            if let Some(warning) = crate::sso::offboarded::deletion_warning(api, &auth_path).await {
                self.warn(warning);
            }
            let path = format!("sys/auth/{auth_path}");
            self.permissions.require(&path, &["delete", "sudo"]);
            changes.objects.push(Change::Delete("auth method", path));
        }
        Some(AuthRemoval::RoleTokens(auth_path)) => {
            self.warn(format!("auth/{auth_path}/ stays, because this task did not enable it, it has other roles, or you may not delete it"));
            changes.kept_auth_path = Some(auth_path);
        }
        Some(AuthRemoval::Replaced(auth_path)) => changes.remaining.push(format!(
            "auth/{auth_path}/ and its tokens remain, because it is no longer this task's, or you may not delete it; `conclave auth delete` deletes it"
        )),
        None => {}
        }
        if self.policy.is_some() || self.permissions.has_denial() {
            self.permissions
                .require(&self.setup.policy_path(), &["update", "delete"]);
        }
        self.check(api).await?;
        if self.policy.is_none() && changes.edited_paths.is_empty() {
            return Ok(self.report);
        }
        preview::add(api, &mut self, &changes).boxed().await;
        let losses = match is_sso {
            true => Vec::new(),
            false => self.removal.lost_access(api, &self.setup, true).await?,
        };
        changes.remove(api, self, &losses).await
    }

    fn delete_edited(&mut self, changes: &mut Changes, path: String, view: Value) {
        self.permissions.require(&path, &["delete"]);
        self.removal.holder = view;
        changes.edited_paths.push(path.clone());
        changes
            .objects
            .push(Change::Delete(objects::kind_of(&path), path));
    }

    fn check_expectation(&mut self, expectation: Expectation, settings: &Value) {
        let has_other_settings = |record: &Record| {
            matches!(record.phase, Phase::Complete | Phase::Changing) && record.settings != *settings
        };
        match expectation {
            Expectation::Existing if self.policy.is_none() => self.reject(self.setup.not_found()),
            Expectation::New if self.record().is_some_and(has_other_settings) => {
                self.reject(TaskError::conflict(format!(
                    "{} exists with other settings; use `conclave {} update`",
                    self.setup,
                    self.setup.kind.command()
                )))
            }
            _ => {}
        }
    }

    /// Reads the objects that are wanted or recorded, and decides what to do with each.
    async fn compare(&mut self, api: &Api, objects: Vec<OwnedObject>) -> Result<Changes, TaskError> {
        let record = self.record().cloned();
        let mut old_paths: BTreeSet<String> = record.as_ref().map(Record::paths).unwrap_or_default();
        for object in &objects {
            old_paths.remove(&object.path);
        }
        let mut changes = Changes::default();
        // What is no longer wanted goes first, so that an old login never gets new access.
        for path in old_paths {
            let kind = objects::kind_of(&path);
            if kind == objects::CONFIGURATION {
                continue;
            }
            match self.read_object(api, &path, &mut changes.superseded).await? {
                Some(existing) if existing.known_digest.is_some() => {
                    self.permissions.require(&path, &["delete"]);
                    changes.objects.push(Change::Delete(kind, path));
                    self.removal.holder = existing.view;
                }
                Some(existing) if record.as_ref().is_some_and(|record| record.claims(&path)) => {
                    if !self.removal.only_takes_away() {
                        self.note_conflict(&path, &[]);
                    } else if removal::belongs_to(&self.setup, &existing.view) {
                        self.delete_edited(&mut changes, path, existing.view);
                    } else {
                        changes.remaining.push(format!("the {kind} {path} remains, because it was replaced by one that is not this task's"));
                    }
                }
                _ => {}
            }
        }
        for mut object in objects {
            let existing = self
                .read_object(api, &object.path, &mut changes.superseded)
                .await?;
            let stored_secret = record
                .as_ref()
                .and_then(|record| record.secrets.get(&object.path));
            let given_secret = object.secret.as_ref().and_then(|secret| secret.value.as_ref());
            let fingerprint = given_secret
                .map(|secret| api.node().fingerprint(secret.as_str()))
                .transpose()?;
            let is_same_secret = fingerprint.is_none() || fingerprint.as_ref() == stored_secret;
            if let Some(fingerprint) = fingerprint.or_else(|| stored_secret.cloned()) {
                changes.secrets.insert(object.path.clone(), fingerprint);
            }
            if let Some(existing) = &existing {
                // The role and the configuration of single sign-on do not decide who has its policy.
                let is_holder = self.setup.kind != SetupKind::Sso || object.path == self.setup.group_path();
                if is_holder {
                    self.removal.holder = existing.view.clone();
                }
                let digest = objects::digest_of(&object.data);
                if self.removal.only_takes_away()
                    && is_same_secret
                    && existing.known_digest.is_none()
                    && existing.digest != digest
                {
                    object.data = match is_holder {
                        true => self.removal.subtract(&existing.view, &object.data),
                        false => json!({}),
                    };
                    let mut outcome = StepOutcome::Unchanged;
                    if existing.is_changed_by(&object.data) {
                        self.permissions.require(&object.path, &["update"]);
                        outcome = StepOutcome::Updated;
                    }
                    changes.unedited_digests.insert(object.path.clone(), digest);
                    changes.objects.push(Change::Write(object, outcome));
                    continue;
                }
            }
            // Deleting a role stops its logins, which a removal must not undo.
            if existing.is_none()
                && self.removal.only_takes_away()
                && self.phase() == Some(Phase::Complete)
                && objects::kind_of(&object.path) == "role"
            {
                self.warn(format!(
                    "the role {} stays deleted; a change that removes nothing creates it",
                    object.path
                ));
                changes
                    .unedited_digests
                    .insert(object.path.clone(), objects::digest_of(&object.data));
                continue;
            }
            let outcome = self.decide(&object, existing.as_ref(), is_same_secret);
            changes.objects.push(Change::Write(object, outcome));
        }
        Ok(changes)
    }

    async fn read_object(
        &mut self,
        api: &Api,
        path: &str,
        superseded: &mut BTreeMap<String, BTreeSet<String>>,
    ) -> Result<Option<ExistingObject>, TaskError> {
        let result = ExistingObject::read(api, path, self.record()).await;
        let existing = self.permissions.tolerate(path, "read", result)?;
        if let Some(existing) = &existing
            && existing.known_digest.is_some()
        {
            superseded
                .entry(path.to_owned())
                .or_default()
                .insert(existing.digest.clone());
        }
        Ok(existing)
    }

    fn decide(
        &mut self,
        object: &OwnedObject,
        existing: Option<&ExistingObject>,
        is_same_secret: bool,
    ) -> StepOutcome {
        let outcome = match existing {
            None => StepOutcome::Created,
            // The wanted fields include the task's mark, so an equal object is the task's even if its record was lost.
            Some(existing) if existing.digest == objects::digest_of(&object.data) => {
                match is_same_secret && !existing.is_changed_by(&object.data) {
                    true => return StepOutcome::Unchanged,
                    false => StepOutcome::Updated,
                }
            }
            Some(existing) if existing.known_digest.is_some() => StepOutcome::Updated,
            Some(existing) => {
                self.note_conflict(&object.path, &existing.differences(&object.data));
                return StepOutcome::Unchanged;
            }
        };
        // Only roles have an existence check.
        let is_new_role = outcome == StepOutcome::Created && objects::kind_of(&object.path) == "role";
        self.permissions
            .require(&object.path, &[if is_new_role { "create" } else { "update" }]);
        if !self.is_dry_run()
            && object
                .secret
                .as_ref()
                .is_some_and(|secret| secret.value.is_none())
        {
            let secret = match self.setup.is_ldap() {
                true => "the bind password (--bind-password-file)",
                false => "the client secret (--client-secret-file)",
            };
            self.reject(TaskError::invalid(format!(
                "writing {} needs {secret}",
                object.path
            )));
        }
        outcome
    }

    fn check_policy(&mut self) {
        let (name, option) = (self.setup.policy(), &self.namespace_option);
        self.conflicts.extend(match &self.policy {
            Some(policy) if !policy.is_managed => Some(format!(
                "The policy {name} was not created by this task, or was replaced since. Choose another name, or delete it with \
                 `conclave policy delete {name}{option}` and add it again"
            )),
            Some(policy) if policy.is_edited => Some(format!(
                "The policy {name} was edited outside this task. Undo the edit and keep your own rules in another policy, or \
                 delete it with `conclave policy delete {name}{option}` and add it again with the same settings"
            )),
            _ => None,
        });
    }

    fn note_conflict(&mut self, path: &str, differences: &[String]) {
        let (kind, option) = (objects::kind_of(path), &self.namespace_option);
        let fields = match differences {
            [] => String::new(),
            fields => format!(", and differs in {}", fields.join(", ")),
        };
        let (cause, advice) = match self.record().is_some_and(|record| record.claims(path)) {
            true => ("edited outside", "Undo the edit"),
            false if kind == objects::CONFIGURATION => ("not created by", "Choose another --auth-mount"),
            false => ("not created by", "Choose another name"),
        };
        let alternative = match kind {
            objects::CONFIGURATION => String::new(),
            _ => format!(", or delete it with `conclave api delete {path}{option}` and repeat the task"),
        };
        self.conflicts.push(format!(
            "The {kind} {path} was {cause} this task{fields}. {advice}{alternative}"
        ));
    }

    /// Fails unless every step is expected to succeed.
    async fn check(&mut self, api: &Api) -> Result<(), TaskError> {
        if !self.permissions.has_denial() {
            if let Some(error) = self.rejection.take() {
                return Err(error);
            }
            if !self.conflicts.is_empty() {
                let advice = match self.removal.takes_away && self.removal.adds {
                    true => ". A change that only takes access away works despite edits",
                    false => "",
                };
                return Err(TaskError::conflict(format!(
                    "nothing was changed. {}{advice}",
                    self.conflicts.join(". ")
                )));
            }
        }
        self.permissions.check(api).await
    }
}

pub(super) fn concurrent_change(setup: &SetupName) -> TaskError {
    TaskError::conflict(format!(
        "someone else changed {setup} at the same time; check its settings with `conclave {} show`",
        setup.command()
    ))
}
