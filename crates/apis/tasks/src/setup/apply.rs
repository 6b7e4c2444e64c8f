//! Carries out a plan, in an order that never grants more than either the old or the new settings do:
//!
//! 1. Shared objects, which grant nothing.
//! 2. The policy, with the new record but only the rules that the old and the new settings have in common.
//! 3. The roles and groups, which decide who has the policy.
//! 4. The revocation of an application's tokens, if its login is new.
//! 5. The policy with the new rules.
//!
//! Only policies have check-and-set, so the policy is the lock: a task reads it again before each write, and stops if another
//! task has taken over.

use super::{
    SetupKind, SetupName, auth_mounts,
    issued::{self, LostAccess},
    objects::{self, IdSource, OwnedObject, SecretField, SharedObject},
    plan::{Plan, concurrent_change},
    record::{Phase, Record, StoredPolicy},
    rules::Rules,
};
use crate::{
    Api, TaskError,
    api::Reply,
    people::{revoke_all_app_tokens, revoke_app_tokens},
    race,
};
use conclave_proto::tasks::{SecretText, Step, StepOutcome, TaskReport};
use conclave_vault_client::{Reason, objects::MountTable};
use futures::FutureExt;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The `cas` of a policy that must not exist.
const CAS_ABSENT: i64 = -1;

/// What to do with the owned objects and the policy.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) objects: Vec<Change>,
    pub(super) settings: Value,
    pub(super) rules: Rules,
    /// The digests that the task's objects have now.
    pub(super) superseded: BTreeMap<String, BTreeSet<String>>,
    /// The fingerprints once the task is complete.
    pub(super) secrets: BTreeMap<String, String>,
    pub(super) accessors: BTreeMap<String, String>,
    /// What is written instead of `rules`, to keep an edit.
    pub(super) edited_rules: Option<String>,
    /// For each object whose edit is kept, the digest that it would have without the edit.
    pub(super) unedited_digests: BTreeMap<String, String>,
    /// The edited objects that are deleted.
    pub(super) edited_paths: Vec<String>,
    /// The auth method that stays after single sign-on is deleted.
    pub(super) kept_auth_path: Option<String>,
    /// What a deletion leaves in place, one clause each.
    pub(super) remaining: Vec<String>,
}

pub(super) enum Change {
    Write(OwnedObject, StepOutcome),
    /// An object's kind and path.
    Delete(&'static str, String),
}

/// Sends the writes of one task, or in a dry run only reports them.
struct Writer<'a> {
    api: &'a Api,
    setup: SetupName,
    report: TaskReport,
    /// The version and the revision of the policy as this task last saw or wrote it.
    policy: Option<(i64, String)>,
    requires_cas: bool,
    /// The rules and the expiry of a policy whose edit is kept.
    edit: Option<(String, Value)>,
    /// The ID for each placeholder.
    ids: BTreeMap<String, String>,
}

impl Changes {
    /// Whether the setup is already as wanted.
    pub(super) fn is_empty(&self, plan: &Plan) -> bool {
        let (Some(policy), Some(record)) = (&plan.policy, plan.record()) else {
            return false;
        };
        !self.touches_objects()
            && plan.moved_from.is_none()
            && record.phase == Phase::Complete
            && record.settings == self.settings
            && record.objects == self.digests()
            && record.accessors == self.accessors
            && policy.rules == self.rules
    }

    pub(super) fn keeps_edits(&self) -> bool {
        self.edited_rules.is_some() || !self.unedited_digests.is_empty()
    }

    fn touches_objects(&self) -> bool {
        let is_unchanged = |change: &Change| matches!(change, Change::Write(_, StepOutcome::Unchanged));
        !self.objects.iter().all(is_unchanged)
    }

    fn digests(&self) -> BTreeMap<String, String> {
        let digest = |change: &Change| match change {
            Change::Write(object, _) => Some((object.path.clone(), objects::digest_of(&object.data))),
            Change::Delete(..) => None,
        };
        self.objects
            .iter()
            .filter_map(digest)
            .chain(self.unedited_digests.clone())
            .collect()
    }

    /// Fills in the IDs of the settings. Returns the report and the new revision.
    pub(super) async fn apply(&mut self, api: &Api, plan: &Plan) -> Result<(TaskReport, String), TaskError> {
        let mut writer = Writer::new(api, plan);
        if let Err(error) = self.write_all(&mut writer, plan).await {
            return Err(error.after(&writer.report.steps));
        }
        let (_, revision) = writer.policy.unwrap_or_default();
        Ok((writer.report, revision))
    }

    async fn write_all(&mut self, writer: &mut Writer<'_>, plan: &Plan) -> Result<(), TaskError> {
        for (index, object) in plan.shared.iter().enumerate() {
            if let Err(error) = writer.create_shared(object).await {
                let next = plan.shared.get(index + 1);
                return Err(match next.filter(|next| next.kind == objects::CONFIGURATION) {
                    Some(config) => race::wait_for_winner(writer.api, &config.path, error).await,
                    None => error,
                });
            }
        }
        writer.fill_in(&mut self.settings);
        for change in &mut self.objects {
            if let Change::Write(object, _) = change {
                writer.fill_in(&mut object.data);
            }
        }
        let (intent, complete) = self.records(plan.record());
        if self.is_empty(plan) {
            let (text, _) = plan
                .record()
                .unwrap_or(&complete)
                .to_policy(&plan.setup, &self.rules);
            let data = json!({ "policy": text });
            writer.note(
                "policy",
                &plan.setup.policy_path(),
                StepOutcome::Unchanged,
                Some(data),
            );
            return writer.change_objects(&self.objects).await;
        }
        if self.keeps_edits() {
            // Every write only takes away. The settings go last, so that a repetition still finds what to subtract.
            writer.change_objects(&self.objects).await?;
            if self.touches_objects()
                || !plan.removal.policies.is_empty()
                || plan.phase() != Some(Phase::Complete)
            {
                writer.revoke_tokens(false).await?;
            }
            writer.edit = self
                .edited_rules
                .clone()
                .zip(plan.policy.as_ref().map(|policy| policy.expiration.clone()));
            return writer.write_policy(&complete, &self.rules).await;
        }
        if !self.touches_objects() {
            // The interrupted task may have replaced the login without revoking its tokens.
            if plan.phase().is_some_and(|phase| phase != Phase::Complete) {
                writer.revoke_tokens(false).await?;
            }
            writer.write_policy(&complete, &self.rules).await?;
            return writer.change_objects(&self.objects).await;
        }
        let common_rules = plan
            .policy
            .as_ref()
            .map(|policy| policy.rules.intersection(&self.rules));
        writer
            .write_policy(&intent, &common_rules.unwrap_or_default())
            .await?;
        writer.change_objects(&self.objects).await?;
        if plan.record().is_some() {
            writer.revoke_tokens(false).await?;
        }
        writer.write_policy(&complete, &self.rules).await
    }

    /// The records before and after the objects are written.
    fn records(&self, old: Option<&Record>) -> (Record, Record) {
        let mut complete = Record {
            phase: Phase::Complete,
            settings: self.settings.clone(),
            objects: self.digests(),
            superseded: BTreeMap::new(),
            secrets: self.secrets.clone(),
            accessors: self.accessors.clone(),
        };
        // A task that seems interrupted may still be running, and write one more object after this one has.
        let unfinished = old.filter(|old| old.phase != Phase::Complete);
        for (path, digest) in unfinished.iter().flat_map(|old| &old.objects) {
            if complete.objects.get(path) != Some(digest) {
                complete
                    .superseded
                    .entry(path.clone())
                    .or_default()
                    .insert(digest.clone());
            }
        }
        let mut intent = complete.clone();
        intent.phase = match old.map(|old| old.phase) {
            Some(Phase::Complete | Phase::Changing) => Phase::Changing,
            _ => Phase::Adding,
        };
        for (path, digests) in &self.superseded {
            intent
                .superseded
                .entry(path.clone())
                .or_default()
                .extend(digests.iter().cloned());
        }
        intent
            .secrets
            .retain(|path, fingerprint| old.is_some_and(|old| old.secrets.get(path) == Some(&*fingerprint)));
        (intent, complete)
    }

    /// Deletes the objects and the policy. The first write already takes all access away. Tokens are revoked once the role
    /// can issue no more, and while the record still shows that the removal is unfinished.
    pub(super) async fn remove(
        mut self,
        api: &Api,
        plan: Plan,
        losses: &[LostAccess],
    ) -> Result<TaskReport, TaskError> {
        let (mut writer, setup) = (Writer::new(api, &plan), &plan.setup);
        let mut record = plan.record().cloned().unwrap_or_else(|| self.records(None).0);
        record.phase = Phase::Removing;
        let removal = async {
            if plan.policy.is_some() {
                writer.write_policy(&record, &Rules::default()).await?;
            }
            writer.change_objects(&self.objects).await?;
            let edited_role = self
                .edited_paths
                .first()
                .filter(|_| setup.kind == SetupKind::App)
                .and_then(|path| path.strip_prefix("auth/")?.rsplit_once("/role/"));
            match self
                .kept_auth_path
                .as_deref()
                .or(edited_role.map(|(auth_path, _)| auth_path))
            {
                None => writer.revoke_tokens(true).await?,
                // Its tokens may have other policies, which still apply.
                Some(auth_path) => match revoke_all_app_tokens(api, setup, auth_path, &mut writer.report)
                    .boxed()
                    .await
                {
                    Err(error) if error.is_denied() => self.remaining.push(format!(
                        "any tokens of {setup} keep their other policies, because you may not revoke them"
                    )),
                    result => result?,
                },
            }
            issued::revoke_or_list(api, setup, losses, &mut writer.report)
                .boxed()
                .await;
            match plan.policy {
                Some(_) => writer.delete("policy", &setup.policy_path()).await,
                None => Ok(()),
            }
        };
        match removal.await {
            Ok(()) if plan.is_dry_run() => {
                writer.report.warnings.extend(self.remaining);
                Ok(writer.report)
            }
            Ok(()) => TaskError::unless_removed(&self.remaining, &writer.report).map(|()| writer.report),
            Err(error) => Err(error.after(&writer.report.steps)),
        }
    }
}

impl<'a> Writer<'a> {
    fn new(api: &'a Api, plan: &Plan) -> Self {
        let policy = plan.policy.as_ref();
        Self {
            api,
            setup: plan.setup.clone(),
            report: plan.report.clone(),
            policy: policy.map(|policy| (policy.version, policy.revision.clone())),
            requires_cas: policy.is_some_and(|policy| policy.requires_cas),
            edit: None,
            ids: BTreeMap::new(),
        }
    }

    async fn create_shared(&mut self, object: &SharedObject) -> Result<(), TaskError> {
        let (mut data, path) = (object.data.clone(), object.path.as_str());
        self.fill_in(&mut data);
        if self.report.dry_run {
            self.note(
                object.kind,
                path,
                StepOutcome::Created,
                Some(redacted(&data, object.secret.as_ref())),
            );
            return Ok(());
        }
        let was_just_created = || {
            TaskError::conflict(format!(
                "someone else created {path} at the same time, so try again"
            ))
        };
        if object.is_replaceable && self.api.read(path).await?.is_some() {
            return Err(was_just_created().with_reason(Reason::AlreadyInUse));
        }
        let reply = self.send(path, &data, object.secret.as_ref()).await;
        let reply = reply.map_err(race::explain)?;
        self.note(object.kind, path, StepOutcome::Created, None);
        if let Some((placeholder, source)) = &object.id {
            let id = match source {
                IdSource::Response(field) => reply.data()?.unwrap_or_default()[*field].take(),
                IdSource::Accessor(auth_path) => {
                    let table: MountTable = self
                        .api
                        .read_as(auth_mounts::TABLE_PATH)
                        .await?
                        .unwrap_or_default();
                    json!(table.get(&format!("{auth_path}/")).map(|mount| &mount.accessor))
                }
            };
            let id = id.as_str().ok_or_else(was_just_created)?;
            self.ids.insert(placeholder.clone(), id.to_owned());
        }
        Ok(())
    }

    /// Replaces the placeholders whose IDs are known.
    fn fill_in(&self, value: &mut Value) {
        match value {
            Value::String(text) => {
                if let Some(id) = self.ids.get(text) {
                    text.clone_from(id);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.fill_in(item)),
            Value::Object(fields) => {
                for (name, mut field) in std::mem::take(fields) {
                    self.fill_in(&mut field);
                    fields.insert(self.ids.get(&name).cloned().unwrap_or(name), field);
                }
            }
            _ => {}
        }
    }

    async fn write_policy(&mut self, record: &Record, rules: &Rules) -> Result<(), TaskError> {
        let path = self.setup.policy_path();
        let (text, revision) = match &self.edit {
            Some((body, _)) => record.to_edited_policy(&self.setup, rules, body),
            None => record.to_policy(&self.setup, rules),
        };
        let version = self.policy.as_ref().map(|(version, _)| *version);
        if !self.report.dry_run {
            let mut body = json!({ "policy": text, "cas": version.unwrap_or(CAS_ABSENT), "cas_required": self.requires_cas });
            if let Some((_, expiration @ Value::String(_))) = &self.edit {
                body["expiration"] = expiration.clone();
            }
            match self.api.write(&path, &body).await {
                Err(error) if matches!(error.reason, Reason::CasMismatch | Reason::CasRequired) => {
                    return Err(concurrent_change(&self.setup));
                }
                result => drop(result?),
            }
        }
        self.policy = Some((version.unwrap_or(0) + 1, revision));
        let outcome = if version.is_none() {
            StepOutcome::Created
        } else {
            StepOutcome::Updated
        };
        self.note("policy", &path, outcome, Some(json!({ "policy": text })));
        Ok(())
    }

    async fn change_objects(&mut self, changes: &[Change]) -> Result<(), TaskError> {
        for change in changes {
            match change {
                Change::Delete(kind, path) => self.delete(kind, path).await?,
                Change::Write(object, outcome) => {
                    let secret = object.secret.as_ref();
                    if *outcome != StepOutcome::Unchanged && !self.report.dry_run {
                        self.check_lock().await?;
                        self.send(&object.path, &object.data, secret).await?;
                    }
                    let kind = objects::kind_of(&object.path);
                    self.note(kind, &object.path, *outcome, Some(redacted(&object.data, secret)));
                }
            }
        }
        Ok(())
    }

    async fn delete(&mut self, kind: &str, path: &str) -> Result<(), TaskError> {
        if !self.report.dry_run {
            self.check_lock().await?;
            self.api.delete(path).await?;
        }
        self.report.steps.retain(|step| step.path != path);
        self.note(kind, path, StepOutcome::Deleted, None);
        Ok(())
    }

    /// Only an application's tokens hold the policy. A team's members have it through their group.
    async fn revoke_tokens(&mut self, is_removal: bool) -> Result<(), TaskError> {
        if self.setup.kind != SetupKind::App {
            return Ok(());
        }
        if !self.report.dry_run {
            self.check_lock().await?;
        }
        revoke_app_tokens(self.api, &self.setup, is_removal, &mut self.report)
            .boxed()
            .await
    }

    async fn check_lock(&self) -> Result<(), TaskError> {
        let view = self.api.read(&self.setup.policy_path()).await?;
        let policy = view.map(|view| StoredPolicy::from_view(&self.setup, &view));
        if policy.map(|policy| (policy.version, policy.revision)) != self.policy {
            return Err(concurrent_change(&self.setup));
        }
        Ok(())
    }

    async fn send(&self, path: &str, data: &Value, secret: Option<&SecretField>) -> Result<Reply, TaskError> {
        /// The secret stays out of `Value`, which is not zeroized.
        #[derive(Serialize)]
        struct Body<'a> {
            #[serde(flatten)]
            data: &'a Value,
            #[serde(flatten)]
            secret: BTreeMap<&'a str, &'a SecretText>,
        }
        let secret =
            BTreeMap::from_iter(secret.and_then(|secret| Some((secret.name, secret.value.as_ref()?))));
        self.api.write(path, &Body { data, secret }).await
    }

    /// Adds a step to the report. The policy is written twice, and keeps the outcome of the first write.
    fn note(&mut self, kind: &str, path: &str, outcome: StepOutcome, data: Option<Value>) {
        let data = data.filter(|_| self.report.dry_run);
        let mut steps = self.report.steps.iter_mut();
        match steps.find(|step| kind == "policy" && step.path == path) {
            Some(step) => step.data = data,
            None => self.report.steps.push(Step {
                kind: kind.to_owned(),
                path: path.to_owned(),
                outcome,
                data,
            }),
        }
    }
}

fn redacted(data: &Value, secret: Option<&SecretField>) -> Value {
    let mut data = data.clone();
    if let Some(secret) = secret {
        data[secret.name] = json!("(redacted)");
    }
    data
}
