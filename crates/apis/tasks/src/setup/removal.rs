//! What a task takes away from a team, an application or single sign-on.
//!
//! An edit by hand never blocks a task that only takes away. That task subtracts from the objects as they are, because
//! replacing them could drop a restriction. If an edit keeps the access alive, the task fails afterwards and names it.

use super::{
    POLICIES_PATH, SetupKind, SetupName,
    access::{self, KvMounts, MovedGrants},
    auth_mounts::AuthMounts,
    issued::LostAccess,
    objects::ENDS_FIELD,
    plan::Plan,
    record::StoredPolicy,
    rules::Rules,
};
use crate::{
    Api, TaskError,
    api::{strings, typed},
    effective,
    permissions::{Permissions, unless_denied},
};
use conclave_proto::tasks::{
    APP_KEY, Access, GROUPS_KEY, Grant,
    effective::{AccessQuery, TokenQuery},
    people::PolicyRule,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const POLICIES_MAX: usize = 200;
pub(crate) const MEMBER_FIELDS: [&str; 2] = ["member_entity_ids", "member_group_ids"];

/// A team fills in the public fields for its members, and the plan adds the grants.
#[derive(Clone, Default)]
pub(crate) struct Removal {
    pub(crate) takes_away: bool,
    pub(crate) adds: bool,
    /// The entities and groups that leave the team.
    pub(crate) member_ids: BTreeSet<String>,
    /// Whether a provider group leaves whose external group was not found.
    pub(crate) has_unknown_group: bool,
    /// Whether a member's end date is new or earlier.
    pub(crate) has_earlier_end: bool,
    /// The policies that are no longer granted.
    pub(super) policies: Vec<String>,
    /// The setup's own policy, and those that stay granted.
    kept_policies: Vec<String>,
    old_rules: Rules,
    /// What `old_rules` become. An edited policy need not have all of either.
    new_rules: Rules,
    /// What the rules for the present mounts are lowered to, if the policy was edited.
    lowered_rules: Rules,
    /// The grants before and after the task, if it takes any away.
    grants: Option<[Granted; 2]>,
    /// The paths whose rules change.
    pub(crate) changed_paths: BTreeSet<String>,
    /// The group or role before the task.
    pub(super) holder: Value,
}

/// What the settings of teams and applications share.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Granted {
    pub(super) access: Vec<Access>,
    pub(super) grants: Vec<Grant>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PolicyOutline {
    rules: Option<Vec<PolicyRule>>,
}

/// Compares the stored grants with those of `settings`, which is null for a deletion.
pub(super) async fn compare_grants(
    api: &Api,
    plan: &mut Plan,
    settings: &Value,
    rules: &Rules,
) -> Result<(), TaskError> {
    let Some(old_settings) = plan
        .settings::<Value>()
        .filter(|_| plan.setup.kind != SetupKind::Sso)
    else {
        return Ok(());
    };
    let removal = &mut plan.removal;
    removal.adds |= !settings.is_null()
        && (grants_more(settings, &old_settings)
            || ["login", "auth_path"]
                .iter()
                .any(|field| settings[field] != old_settings[field])
            || (settings["own_entity"] == true) != (old_settings["own_entity"] == true));
    if !grants_more(&old_settings, settings) {
        return Ok(());
    }
    removal.takes_away = true;
    let [old, new] =
        [&old_settings, settings].map(|settings| Granted::deserialize(settings).unwrap_or_default());
    let kept_policies = access::policies(&plan.setup, &new.grants);
    removal.policies = access::policies(&plan.setup, &old.grants);
    removal.policies.retain(|name| !kept_policies.contains(name));
    removal.kept_policies = kept_policies;
    let [old_rules, new_rules, lowered_rules] = match &plan.policy {
        Some(policy) if !policy.is_edited && policy.rules != Rules::default() => {
            [policy.rules.clone(), rules.clone(), Rules::default()]
        }
        policy => {
            let mounts = KvMounts::find(api, &mut Permissions::default(), &old.access, &old.grants).await?;
            match policy {
                Some(policy) if policy.is_edited => mounts.compare_edited(policy, &old, &new),
                _ => [
                    mounts.accepted_rules(plan, &old.access, &old.grants),
                    rules.clone(),
                    Rules::default(),
                ],
            }
        }
    };
    let removal = &mut plan.removal;
    (removal.old_rules, removal.new_rules) = (old_rules, new_rules);
    removal.lowered_rules = lowered_rules;
    removal.grants = Some([old, new]);
    let [old, new] = [&removal.old_rules, &removal.new_rules].map(|rules| BTreeSet::from_iter(rules.iter()));
    removal.changed_paths = old
        .symmetric_difference(&new)
        .map(|(path, _)| (*path).clone())
        .collect();
    Ok(())
}

fn grants_more(settings: &Value, other: &Value) -> bool {
    ["access", "grants"].iter().any(|field| {
        let others = other[field].as_array().map_or(&[][..], Vec::as_slice);
        settings[field].as_array().into_iter().flatten().any(|entry| {
            let mut writable = entry.clone();
            if let Some(level) = writable.get_mut("level") {
                *level = json!("write");
            }
            !others.contains(entry) && !others.contains(&writable)
        })
    })
}

impl Removal {
    pub(crate) fn only_takes_away(&self) -> bool {
        self.takes_away && !self.adds
    }

    /// The write that takes the members and policies from an edited group or role.
    pub(super) fn subtract(&self, view: &Value, wanted: &Value) -> Value {
        let mut data = json!({});
        // A write that omits one of these may reset it.
        for field in [
            "type",
            "role_type",
            "bound_claims_type",
            "callback_mode",
            "auth_type",
        ] {
            if let Some(value) = view.get(field) {
                data[field] = value.clone();
            }
        }
        let mut policies = policies_of(view);
        policies.retain(|name| !self.policies.contains(name));
        if wanted.get("token_policies").is_some() {
            data["token_policies"] = json!(policies);
            return data;
        }
        data["policies"] = json!(policies);
        for field in MEMBER_FIELDS {
            let mut ids = strings(&view[field]);
            ids.retain(|id| !self.member_ids.contains(id));
            // Any group that the settings lack may be the unknown one.
            if self.has_unknown_group && field == "member_group_ids" {
                let wanted_ids = strings(&wanted[field]);
                ids.retain(|id| wanted_ids.contains(id));
            }
            data[field] = json!(ids);
        }
        let end = |id: String| {
            let end_ms = wanted[ENDS_FIELD].get(&id).or(view[ENDS_FIELD].get(&id))?;
            Some((id, end_ms.clone()))
        };
        let ends: BTreeMap<String, Value> = strings(&data["member_entity_ids"])
            .into_iter()
            .filter_map(end)
            .collect();
        data[ENDS_FIELD] = json!(ends);
        data
    }

    /// An edited policy's rules, in which those for the changed paths are replaced. A denial stays. So does the order, because the
    /// policy must match its digest once the edit is undone.
    pub(super) fn subtract_rules(&self, text: &str, rules: &Rules) -> String {
        let changed_path = |block: &str| -> Option<String> {
            let mut parts = block.split('"');
            parts.next().filter(|keyword| keyword.trim() == "path")?;
            self.changed_paths.get(parts.next()?).cloned()
        };
        let new_text = rules.to_text();
        let mut new_lines: BTreeMap<String, &str> = new_text
            .split_inclusive('\n')
            .filter_map(|line| Some((changed_path(line)?, line)))
            .collect();
        let (mut kept, mut block) = (String::new(), String::new());
        let (mut opened, mut closed) = (0, 0);
        for line in text.lines() {
            block.extend([line, "\n"]);
            let path = changed_path(&block);
            if path.is_some() {
                opened += line.matches('{').count();
                closed += line.matches('}').count();
                if opened == 0 || opened > closed {
                    continue;
                }
            }
            if opened == 0 || block.contains("\"deny\"") {
                kept.push_str(&block);
            } else if let Some(path) = path {
                match rules.get(&path) {
                    Some(_) => kept.extend(new_lines.remove(&path)),
                    None => kept.push_str(&self.lower_rule(&path, &block)),
                }
            }
            block.clear();
            (opened, closed) = (0, 0);
        }
        kept.push_str(&block);
        // A rule that was deleted by hand returns only to narrow a broader one.
        let (kept_rules, nothing) = (Rules::from_text(&kept), BTreeSet::new());
        new_lines.retain(|path, _| {
            let allowed = kept_rules.deciding_rule(path).unwrap_or(&nothing);
            rules.get(path).is_some_and(|names| names.is_subset(allowed))
        });
        kept.extend(new_lines.into_values());
        kept
    }

    /// What remains of a rule that was added or reformatted by hand. It gains no capability, and is empty if the path is revoked.
    fn lower_rule(&self, path: &str, block: &str) -> String {
        let mut rule = Rules::default();
        if let Some(capabilities) = self.new_rules.get(path).or(self.lowered_rules.get(path)) {
            let mut names: Vec<&str> = capabilities.iter().map(String::as_str).collect();
            names.retain(|name| block.contains(&format!("\"{name}\"")));
            rule.allow(path, &names);
        }
        rule.to_text()
    }

    /// Who loses which paths. It must be read before the first write.
    pub(super) async fn lost_access(
        &self,
        api: &Api,
        setup: &SetupName,
        is_deletion: bool,
    ) -> Result<Vec<LostAccess>, TaskError> {
        let mut all_policies = BTreeSet::from_iter(policies_of(&self.holder));
        all_policies.insert(setup.policy());
        if setup.kind != SetupKind::App
            && self.takes_away
            && !strings(&self.holder["parent_group_ids"]).is_empty()
        {
            all_policies.extend(effective::of_group(api, &setup.policy()).await.policies);
        }
        let mut losses = Vec::new();
        if !self.member_ids.is_empty() || self.has_unknown_group {
            let (paths, unknown) = read_policies(api, &all_policies).await?;
            losses.push(LostAccess {
                paths,
                unknown,
                member_ids: (!self.has_unknown_group).then(|| self.member_ids.clone()),
                ..LostAccess::default()
            });
        }
        let policies = if is_deletion {
            all_policies
        } else {
            self.policies.iter().cloned().collect()
        };
        let (mut paths, unknown) = read_policies(api, &policies).await?;
        let old_paths = self.old_rules.iter().map(|(path, _)| path.clone());
        paths.extend(old_paths.filter(|path| self.changed_paths.contains(path)));
        let member_ids = MEMBER_FIELDS
            .iter()
            .flat_map(|field| strings(&self.holder[field]))
            .collect();
        let member_ids = (setup.kind == SetupKind::App || !self.holder.is_null()).then_some(member_ids);
        losses.push(LostAccess {
            paths,
            unknown,
            member_ids,
            includes_policy_holders: true,
            is_review: false,
        });
        Ok(losses)
    }

    /// The revoked access that edits still give after the task, one clause each. An edit may have followed a moved mount, so this
    /// also checks the mount's present path. `policy` is the one before the task.
    pub(super) async fn remaining_access(
        &self,
        api: &Api,
        setup: &SetupName,
        policy: Option<&StoredPolicy>,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<String>, TaskError> {
        let mut moved = MovedGrants::default();
        if let (Some(policy), Some(grants)) = (policy, &self.grants) {
            match KvMounts::compare_moved(api, policy, grants).await {
                Ok(grants) => moved = grants,
                Err(error) => warnings.push(format!(
                    "it is unknown whether {setup} keeps the access in a moved mount: {}",
                    error.message
                )),
            }
        }
        let [moved_old, moved_new] = &moved.rules;
        if self.changed_paths.is_empty() && moved_old == moved_new && moved.unidentified.is_empty() {
            return Ok(Vec::new());
        }
        let mut names = BTreeSet::from_iter(policies_of(&self.holder));
        // A granted policy is no edit.
        names.retain(|name| {
            *name == setup.policy() || !(self.policies.contains(name) || self.kept_policies.contains(name))
        });
        let (mut paths, _) = read_policies(api, &names).await?;
        paths.extend(self.changed_paths.iter().cloned());
        paths.extend(moved_old.iter().map(|(path, _)| path.clone()));
        let (mut query, mut revoked) = (AccessQuery::default(), Vec::new());
        for path in paths {
            // No rule of a task has this character.
            let probe = path.replace(['*', '+'], "$");
            let mut lost = BTreeSet::<String>::new();
            for sides in [[&self.old_rules, &self.new_rules], [moved_old, moved_new]] {
                let [old, new] = sides.map(|rules| rules.deciding_rule(&probe).cloned().unwrap_or_default());
                lost.extend(old.difference(&new).cloned());
            }
            if !lost.is_empty() {
                query.paths.push(probe.clone());
                revoked.push((path, probe, lost));
            }
        }
        query.tokens.insert(TokenQuery {
            policies: names.iter().cloned().collect(),
            entity: None,
        });
        let access = effective::access(api, &query).await;
        warnings.extend(
            access
                .unknown
                .iter()
                .map(|gap| format!("it is unknown whether {setup} keeps the access through an edit. {gap}")),
        );
        revoked.retain(|(_, probe, lost)| {
            access
                .capabilities
                .get(probe)
                .is_some_and(|names| names.iter().any(|name| lost.contains(name)))
        });
        let paths: Vec<String> = revoked.into_iter().map(|(path, ..)| path).collect();
        let mut remaining = Vec::from_iter((!paths.is_empty()).then(|| {
            format!(
                "{setup} keeps access to {} through other rules in its policies ({}); edit or detach those",
                paths.join(", "),
                Vec::from_iter(names).join(", ")
            )
        }));
        for path in moved.unidentified.values() {
            let [_, rows] = path.remaining(&access, &moved.kept, &moved.mounts);
            if rows.is_empty() {
                continue;
            }
            let clause = path.unknown_mount_clause(&setup.to_string(), &rows);
            match path.has_mount(&moved.mounts) {
                true => warnings.push(clause),
                false => remaining.push(clause),
            }
        }
        Ok(remaining)
    }
}

/// The paths that these policies allow, and a warning for each policy that is unknown.
async fn read_policies(
    api: &Api,
    names: &BTreeSet<String>,
) -> Result<(BTreeSet<String>, Vec<String>), TaskError> {
    let (mut paths, mut unknown) = (BTreeSet::new(), Vec::new());
    for (index, name) in names.iter().enumerate() {
        let path = format!("{POLICIES_PATH}{name}");
        let mut data = None;
        if index < POLICIES_MAX {
            data = api.query(&path, &[("outline", "true")]).await.ok();
        }
        match data {
            Some(Some(data)) => {
                let outline: PolicyOutline = typed(&path, data)?;
                for rule in outline.rules.unwrap_or_default() {
                    if rule.capabilities.iter().any(|name| name != "deny") {
                        paths.insert(rule.path);
                    }
                }
            }
            Some(None) => {}
            None => unknown.push(format!("the policy {name} could not be read, so the access, leases and certificates from it are unknown")),
        }
    }
    Ok((paths, unknown))
}

fn policies_of(view: &Value) -> Vec<String> {
    strings(view.get("token_policies").unwrap_or(&view["policies"]))
}

/// Whether an edited group or role is still the setup's. A forged header must not reach any other.
pub(super) fn belongs_to(setup: &SetupName, view: &Value) -> bool {
    has_mark(setup, view) || policies_of(view).contains(&setup.policy())
}

fn has_mark(setup: &SetupName, view: &Value) -> bool {
    view["metadata"]["managed_by"] == format!("conclave {}", setup.kind.command())
        || match setup.kind {
            SetupKind::Sso => view["alias_metadata"][GROUPS_KEY].is_string(),
            SetupKind::Team | SetupKind::App => view["alias_metadata"][APP_KEY] == setup.name,
        }
}

/// The group or roles with a task's mark, by path, for a setup whose header does not lead to them.
pub(super) async fn marked_objects(api: &Api, setup: &SetupName) -> Result<Vec<(String, Value)>, TaskError> {
    let mut paths = Vec::new();
    match setup.kind {
        SetupKind::Sso | SetupKind::Team => paths.push(setup.group_path()),
        SetupKind::App => {
            for mount in AuthMounts::read(api, &mut Permissions::default())
                .await?
                .with_task_roles()
            {
                paths.push(format!("auth/{}/role/{}", mount.path, setup.name));
            }
        }
    }
    let mut objects = Vec::new();
    for path in paths {
        if setup.may_own(&path)
            && let Some(view) = unless_denied(api.read(&path).await)?.flatten()
            && has_mark(setup, &view)
        {
            objects.push((path, view));
        }
    }
    Ok(objects)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_changed_rules_of_an_edited_policy_are_replaced() {
        let removal = Removal {
            changed_paths: ["a/*", "b/*"].map(str::to_owned).into(),
            ..Removal::default()
        };
        let kept = "# mine {\npath \"a/*\" { capabilities = [\"deny\"] }\npath \"c\" {\n  capabilities = [\"read\"]\n}\n";
        let text = format!(
            "path \"a/*\"\n{{\n  capabilities = [\"read\"]\n}}\n{kept}path \"b/*\" {{ capabilities = [\"update\"] }}"
        );
        let mut rules = Rules::default();
        rules.allow("b/*", &["read"]);
        let expected = format!("{kept}{}", rules.to_text());
        rules.allow("deleted-by-hand", &["read"]);
        assert_eq!(removal.subtract_rules(&text, &rules), expected);
    }
}
