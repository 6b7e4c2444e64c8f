//! Finds the task's own rules in an edited policy. They depend on the types that the mounts had then. The header does not record
//! those, and a mount may have been moved, deleted, upgraded or replaced since.

use super::{Engine, KvMounts, accessors::former_mount, entries, used_paths};
use crate::setup::{record::StoredPolicy, removal::Granted, rules::Rules};
use conclave_proto::kinds::EngineKind;
use std::collections::{BTreeMap, BTreeSet};

impl KvMounts {
    /// The rules of an edited policy's grants before and after a removal. The former also have what the removal takes away in the
    /// present mounts, and any stored rule that it would take away in a mount of another type.
    /// The third are the rules that it lowers in the present mounts.
    pub(crate) fn compare_edited(&self, policy: &StoredPolicy, old: &Granted, new: &Granted) -> [Rules; 3] {
        let rules_in = |mounts: &Self| [old, new].map(|side| mounts.rules(&side.access, &side.grants));
        let written = self.as_written(policy);
        let [mut old_rules, new_rules] = rules_in(&written);
        old_rules.add_lost(rules_in(self), None);
        // No mount becomes KV v1, so a grant's own KV v1 mount never had another type.
        let mut original_v1 = BTreeSet::new();
        for target in self.targets(&old.access, &old.grants) {
            let mount = format!("{}/", target.path);
            if self.version(&mount) == Some(1)
                && written.version(&mount) == Some(1)
                && target.accessor.as_ref() == policy.accessor(&target.key)
            {
                original_v1.insert(mount);
            }
        }
        for mut mounts in of_each_type(policy, old) {
            mounts.engines.retain(|mount, _| !original_v1.contains(mount));
            old_rules.add_lost(rules_in(&mounts), Some(&policy.rules));
        }
        [old_rules, new_rules, Rules::lowered(rules_in(self))]
    }

    /// The mounts of the policy's grants, each with the type that explains most of its rules. The present type wins a tie.
    pub(super) fn as_written(&self, policy: &StoredPolicy) -> Self {
        let granted = policy.settings::<Granted>().unwrap_or_default();
        // Unlike the parsed rules, these include the paths of reformatted ones.
        let words: BTreeSet<&str> = policy.body.split('"').collect();
        let mut ranks: BTreeMap<String, (usize, bool)> = BTreeMap::new();
        let mut engines = BTreeMap::new();
        for mounts in of_each_type(policy, &granted) {
            let rules = mounts.rules(&granted.access, &granted.grants);
            for (mount, engine) in mounts.engines {
                let stored_rules = rules
                    .iter()
                    .filter(|(path, _)| path.starts_with(mount.as_str()) && words.contains(path.as_str()));
                let is_present = self.kind(&mount) == EngineKind::parse(&engine.kind)
                    && self.version(&mount) == engine.kv_version;
                let rank = (stored_rules.count(), is_present);
                if ranks.get(&mount).is_none_or(|best| rank >= *best) {
                    ranks.insert(mount.clone(), rank);
                    engines.insert(mount, engine);
                }
            }
        }
        assumed(engines)
    }
}

/// For each type, the mounts of these grants as if all had that type. KV v2 is the last.
fn of_each_type(policy: &StoredPolicy, granted: &Granted) -> Vec<KvMounts> {
    let mut paths = BTreeSet::new();
    for entry in entries(&granted.access, &granted.grants) {
        paths.insert(entry.mount);
    }
    for mount in used_paths(&granted.grants).filter_map(former_mount) {
        paths.insert(format!("{mount}/"));
    }
    // The rule that revokes a role's leases shows which part of its mount's path is a child namespace.
    let words = policy.body.split('"');
    let lease_paths = Vec::from_iter(words.filter_map(|word| word.split_once("sys/leases/revoke/")));
    let kinds = EngineKind::all().map(|kind| (kind, None));
    let mut alternatives = Vec::new();
    for (kind, kv_version) in kinds.chain([(EngineKind::Kv, Some(1)), (EngineKind::Kv, Some(2))]) {
        let mut engines = BTreeMap::new();
        for path in &paths {
            let child = lease_paths
                .iter()
                .find_map(|&(child, role)| role.starts_with(path.strip_prefix(child)?).then_some(child));
            let engine = Engine {
                child: child.unwrap_or_default().to_owned(),
                kind: kind.name().to_owned(),
                accessor: String::new(),
                kv_version,
            };
            engines.insert(path.clone(), engine);
        }
        alternatives.push(assumed(engines));
    }
    alternatives
}

/// Mounts that serve only to generate rules.
fn assumed(engines: BTreeMap<String, Engine>) -> KvMounts {
    KvMounts {
        namespace: String::new(),
        engines,
        default_path: String::new(),
    }
}
