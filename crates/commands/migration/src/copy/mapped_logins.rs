//! Copies LDAP and GitHub mounts, whose configuration and mappings together act as one role.
//!
//! Anyone in the directory or organization can log in once the mount is configured, and a mapping can hold a denial. So a new
//! configuration is staged as a role is, and activated only after all its mappings.

use super::{
    blocked_logins::{login_target, with_cause},
    change::{Change, Decision},
    fields::{differences, digest},
    mounts::is_set,
    namespace::NamespaceCopy,
    options::Choice,
    roles::{staged_copy, staged_fields},
    service_account::remove_rotation,
};
use crate::{
    compare::PermissionComparison,
    report::{MissingCredential, Status},
    snapshot::{CONFIG_ROLE, Fields, Gap, Object, mapping_policies, role_policies},
};
use conclave_client::ClientError;
use conclave_proto::import_blocks::BIND_PASSWORD;
use serde_json::{Value, json};

const CLIENT_CERTIFICATE_NOTE: &str = "Vault does not show whether it has a TLS client certificate. If the directory \
    requires one, supply client_tls_cert and client_tls_key with --credentials.";

/// The plan for one mount.
pub(super) struct MappedMount<'a> {
    path: String,
    /// `None` if the source has none, or the token may not read it.
    config: Option<Change<'a>>,
    mappings: Vec<Change<'a>>,
    /// Whether no one can log in at the mount yet.
    pub(super) is_new: bool,
    lacks_password: bool,
    /// Whether the report lists the command that supplies `bindpass`, which also activates the mount.
    asks_for_password: bool,
}

impl<'a> NamespaceCopy<'a> {
    /// Whether the mount's configuration will be the source's, or one that the operator has accepted.
    pub(super) fn may_copy_mapped_config(&mut self, path: &str) -> bool {
        let object = Object::AuthConfig(path.to_owned());
        match self.plan_mapped_config(path) {
            Some((change, _)) => !matches!(change.decision, Decision::Held(Status::Conflict, _)),
            None => {
                self.report_own_config(object.clone());
                !self.failed_objects.contains_key(&object)
            }
        }
    }

    /// Plans all mounts, and adds their findings to `planned_comparison`.
    pub(super) fn plan_mapped_mounts(
        &mut self,
        planned_comparison: &mut PermissionComparison,
    ) -> Vec<MappedMount<'a>> {
        let mounts = self.source.auth_mounts.iter();
        let mounts = mounts.filter(|(path, mount)| mount.has_mappings() && !self.is_left_out(path));
        let mut mounts: Vec<MappedMount<'a>> = mounts.map(|(path, _)| self.plan_mapped_mount(path)).collect();
        if mounts.is_empty() {
            return mounts;
        }
        let changes = mounts
            .iter()
            .flat_map(|mount| mount.config.iter().chain(&mount.mappings));
        let mut comparison = self.compare_planned(changes);
        for mount in mounts.iter_mut().filter(|mount| mount.config.is_some()) {
            let key = (mount.path.clone(), CONFIG_ROLE.to_owned());
            let finding = comparison.roles.remove(&key);
            if let Some((status, reason)) = self.permission_obstacle(finding.as_ref()) {
                mount.hold_writes(status, &reason);
            }
            planned_comparison
                .roles
                .extend(finding.map(|finding| (key, finding)));
            self.block_without_password(mount);
        }
        mounts
    }

    /// Without `bindpass`, users would bind directly, and the groups that carry their denials could be hidden.
    fn block_without_password(&mut self, mount: &MappedMount<'a>) {
        let Some(config) = &mount.config else { return };
        let is_unsent = config.credentials.contains_key(BIND_PASSWORD) && !config.decision.writes();
        let stored = config.object.get(&self.destination).unwrap_or_default();
        if !(mount.lacks_password || is_unsent) || is_set(&stored, "bindpass_set") {
            return;
        }
        self.mounts_without_password.insert(mount.path.clone());
        let is_open = self.admits_logins(&mount.path, CONFIG_ROLE);
        let is_imported = config.decision == Decision::Unchanged
            || self
                .record(&config.object)
                .is_some_and(|record| record.digest.is_some());
        let was_opened = is_open && is_imported && is_set(&stored, "binddn");
        // A mount that an operator has configured in Conclave is not interrupted.
        if is_open && !was_opened && !config.decision.writes() {
            return;
        }
        let reason = "it has no bindpass, without which a user's groups and their denials can be hidden";
        let block = with_cause(&login_target(&mount.path, None), BIND_PASSWORD, reason);
        // A pattern that resolves conflicts must not open the mount.
        let label = format!("{}/{BIND_PASSWORD}", self.label(&config.object));
        if self
            .blocks
            .require(block, self.run.options.choices.is_exact(Choice::Keep, &label))
            && was_opened
        {
            self.note_earlier_logins(&config.object);
        }
    }

    fn plan_mapped_mount(&self, path: &str) -> MappedMount<'a> {
        let config_object = Object::AuthConfig(path.to_owned());
        let (config, lacks_password) = self.plan_mapped_config(path).unzip();
        let mut mount = MappedMount {
            path: path.to_owned(),
            config,
            mappings: Vec::new(),
            is_new: config_object.get(&self.destination).is_none() || self.is_staged(&config_object),
            lacks_password: lacks_password == Some(true),
            asks_for_password: lacks_password == Some(true),
        };
        let mut obstacle = self.login_blocks.of_role(path, CONFIG_ROLE, &Fields::new());
        if self.source.gaps.contains(&Gap::Entries(path.to_owned())) {
            let reason = "the source token may not read all of the mount's mappings";
            obstacle = Some((Status::Unreadable, reason.to_owned()));
        }
        let source = &self.source.auth_mounts[path];
        let mut policies = source.config.as_ref().map(role_policies).unwrap_or_default();
        for (route, mapping) in &source.entries {
            let object = Object::AuthEntry {
                mount: path.to_owned(),
                route: route.clone(),
            };
            let change = self.plan(object, mapping.clone(), false);
            if change.decision != Decision::Kept {
                policies.extend(mapping_policies(mapping));
            }
            mount.mappings.push(change);
        }
        if let Some((status, reason)) = obstacle.or_else(|| self.policy_obstacle(&policies)) {
            mount.hold_writes(status, &reason);
            if let Some(config) = mount
                .config
                .as_mut()
                .filter(|config| config.decision == Decision::Unchanged)
            {
                config.decision = Decision::Held(status, reason);
                config.notes.push("Conclave's was left as it is".to_owned());
            }
        } else if let Some(Decision::Held(..)) = mount.config.as_ref().map(|config| &config.decision) {
            mount.hold_writes(
                Status::Blocked,
                &format!("it depends on {}", self.label(&config_object)),
            );
        }
        mount
    }

    /// Also returns whether Conclave will lack `bindpass`.
    fn plan_mapped_config(&self, path: &str) -> Option<(Change<'a>, bool)> {
        let object = Object::AuthConfig(path.to_owned());
        let mut fields = object.get(&self.source)?;
        // The run that staged it was killed before it recorded that.
        let is_unfinished = self.is_staged(&object)
            && self
                .record(&object)
                .is_some_and(|record| record.is_created && record.digest.is_none());
        if self.source.auth_mounts[path].engine != "ldap" {
            return Some((self.plan(object, fields, is_unfinished), false));
        }
        let mut notes = Vec::from_iter(remove_rotation(&mut fields));
        let mut account = self.plan_account(&object, &mut fields, "binddn", "bindpass");
        self.plan_client_certificate(&object, &mut account);
        let lacks_password = account.lacks_secret;
        let mut change = self.plan(object.clone(), fields.clone(), is_unfinished);
        // A cluster without import blocks can only leave the mount staged.
        if lacks_password
            && !self.blocks.is_supported
            && (change.decision != Decision::Unchanged || self.is_staged(&object))
        {
            change = self.plan(object, staged_fields(&fields), is_unfinished);
            notes.push("it has no bindpass yet".to_owned());
        } else if matches!(change.decision, Decision::Held(Status::Conflict, _))
            && self.is_only_activated(&object, &fields)
        {
            change.decision = Decision::Update;
        }
        account.add_to(&mut change);
        change.notes.extend(notes);
        Some((change, lacks_password))
    }

    /// Whether the only change in Conclave is that of the report's command, which sets the source's `token_bound_cidrs`.
    fn is_only_activated(&self, config: &Object, source_fields: &Fields) -> bool {
        let imported_digest = self.record(config).and_then(|record| record.digest.as_ref());
        config.get(&self.destination).is_some_and(|stored| {
            let different_fields = differences(config, source_fields, &stored);
            imported_digest == Some(&digest(config, &staged_fields(&stored)))
                && !different_fields.iter().any(|name| name == "token_bound_cidrs")
        })
    }

    pub(super) async fn copy_mapped_mounts(
        &mut self,
        mounts: Vec<MappedMount<'a>>,
    ) -> Result<(), ClientError> {
        for mount in mounts {
            self.start_step("copying", &format!("auth/{}", mount.path), mount.mappings.len());
            self.copy_mapped_mount(mount).await?;
        }
        Ok(())
    }

    async fn copy_mapped_mount(&mut self, mut mount: MappedMount<'a>) -> Result<(), ClientError> {
        let Some(mut config) = mount.config.take() else {
            return self.apply_and_report(mount.mappings).await;
        };
        let object = config.object.clone();
        let is_created = config.decision == Decision::Create;
        // The names of mappings are stored in the case that the configuration asks for.
        let is_case_sensitive = |config: &Fields| is_set(config, "case_sensitive_names");
        let stored = object.get(&self.destination).unwrap_or_default();
        let changes_case = is_case_sensitive(&config.source_fields) != is_case_sensitive(&stored);
        if config.decision.writes() && (mount.is_new || changes_case) {
            let outcome = self.apply(&[staged_copy(&config)]).await?.remove(0);
            if !matches!(outcome.status, Status::Created | Status::Updated) {
                self.finish_role(outcome);
                mount.hold_writes(Status::Blocked, &format!("it depends on {}", self.label(&object)));
                return self.apply_and_report(mount.mappings).await;
            }
            config.decision = Decision::Update;
        }
        let mappings = Vec::from_iter(mount.mappings.iter().map(|change| change.object.clone()));
        self.apply_and_report(mount.mappings).await?;
        let obstacle = mappings.iter().find_map(|mapping| self.obstacle(mapping));
        if let Some((status, reason)) = obstacle.clone().filter(|_| config.decision.writes()) {
            config.decision = Decision::Held(status, reason);
        }
        let mut outcome = self.apply(std::slice::from_ref(&config)).await?.remove(0);
        match outcome.status {
            Status::Updated if is_created => outcome.status = Status::Created,
            Status::Differs => drop(self.apply(&[staged_copy(&config)]).await?),
            _ => {}
        }
        let has_moved = matches!(
            outcome.status,
            Status::Created | Status::Updated | Status::Unchanged
        );
        self.finish_role(outcome);
        let url = config.source_fields.get("url").and_then(Value::as_str);
        let has_tls =
            url.is_some_and(|url| url.contains("ldaps:")) || is_set(&config.source_fields, "starttls");
        if is_created && has_tls && !config.credentials.contains_key("client_tls_key") {
            self.report
                .note(format!("{}: {CLIENT_CERTIFICATE_NOTE}", self.label(&object)));
        }
        if mount.asks_for_password && has_moved && obstacle.is_none() {
            let networks = object
                .get(&self.source)
                .and_then(|mut config| config.remove("token_bound_cidrs"));
            let networks = networks.filter(Value::is_array).unwrap_or_else(|| json!([]));
            let missing = MissingCredential::BindPassword(&networks);
            self.report.manual_step(&self.source.path, &mount.path, missing);
        }
        Ok(())
    }
}

impl MappedMount<'_> {
    fn hold_writes(&mut self, status: Status, reason: &str) {
        self.asks_for_password = false;
        let changes = self.config.iter_mut().chain(&mut self.mappings);
        for change in changes.filter(|change| change.decision.writes()) {
            change.decision = Decision::Held(status, reason.to_owned());
        }
    }
}
