//! Selects the quota for a request. Only the most specific one applies.

use super::{quota::Quota, settings::Settings};
use crate::address::RequestTarget;
use conclave_catalog::registry::{CorruptRecordError, Record, Records};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// All quotas as of one log index.
pub(super) struct QuotaTable {
    pub(super) settings: Arc<Settings>,
    exempt: Exemptions,
    absolute_exempt: Exemptions,
    /// By namespace ID.
    namespace_quotas: HashMap<String, Arc<Quota>>,
    /// By mount accessor.
    mount_quotas: HashMap<String, MountQuotas>,
}

/// Path prefixes that are not counted (`true`), or are counted although a shorter prefix is exempt.
struct Exemptions(BTreeMap<String, bool>);

impl Exemptions {
    fn new(paths: &[String]) -> Self {
        let prefixes = paths.iter().map(|path| {
            let (path, is_exempt) = match path.strip_prefix('!') {
                Some(path) => (path, false),
                None => (path.as_str(), true),
            };
            (path.strip_suffix('*').unwrap_or(path).to_owned(), is_exempt)
        });
        Self(prefixes.filter(|(path, _)| !path.is_empty()).collect())
    }

    fn contains(&self, path: &str) -> bool {
        let candidates = self.0.iter().filter(|(prefix, _)| path.starts_with(*prefix));
        let longest = candidates.max_by_key(|(prefix, _)| prefix.len());
        longest.is_some_and(|(_, is_exempt)| *is_exempt)
    }
}

/// The quotas of one mount.
#[derive(Default)]
struct MountQuotas {
    mount_wide: Option<Arc<Quota>>,
    paths: BTreeMap<String, Arc<Quota>>,
    /// By path prefix.
    beginnings: BTreeMap<String, Arc<Quota>>,
    /// By lowercase role name.
    roles: BTreeMap<String, Arc<Quota>>,
}

impl QuotaTable {
    /// Builds the table from the root namespace's records, or returns the cached one.
    pub(super) fn load(records: &Records) -> Result<Arc<Self>, CorruptRecordError> {
        records.index_of(&[Quota::KIND, Settings::KIND], || Self::build(records))
    }

    fn build(records: &Records) -> Result<Self, CorruptRecordError> {
        let settings = Settings::load(records)?;
        let mut table = Self {
            exempt: Exemptions::new(&settings.exempt_paths),
            absolute_exempt: Exemptions::new(&settings.absolute_exempt_paths),
            settings,
            namespace_quotas: HashMap::new(),
            mount_quotas: HashMap::new(),
        };
        for name in records.names::<Quota>() {
            if let Some(quota) = records.get::<Quota>(&name)? {
                table.add(quota);
            }
        }
        Ok(table)
    }

    fn add(&mut self, quota: Arc<Quota>) {
        let scope = &quota.scope;
        let Some(mount) = &scope.mount else {
            self.namespace_quotas.insert(scope.namespace.clone(), quota);
            return;
        };
        let mount_quotas = self.mount_quotas.entry(mount.clone()).or_default();
        if !scope.role.is_empty() {
            mount_quotas.roles.insert(scope.role.to_lowercase(), quota);
        } else if let Some(prefix) = scope.path.strip_suffix('*') {
            mount_quotas.beginnings.insert(prefix.to_owned(), quota);
        } else if !scope.path.is_empty() {
            mount_quotas.paths.insert(scope.path.clone(), quota);
        } else {
            mount_quotas.mount_wide = Some(quota);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.namespace_quotas.is_empty() && self.mount_quotas.is_empty()
    }

    /// Whether a path is exempt, by its form within the namespace or by its full form.
    pub(super) fn exempts(&self, target: &RequestTarget) -> bool {
        let absolute = target.namespace.path_of(&target.path);
        self.exempt.contains(&target.path)
            || self.exempt.contains(&absolute)
            || self.absolute_exempt.contains(&absolute)
    }

    /// Whether this is a login at a mount that has role-based quotas.
    pub(super) fn needs_role(&self, target: &RequestTarget) -> bool {
        target.rest() == Some("login")
            && self
                .for_mount(target)
                .is_some_and(|quotas| !quotas.roles.is_empty())
    }

    /// The most specific quota for a path and, for a login, a role.
    pub(super) fn quota(&self, target: &RequestTarget, role: Option<&str>) -> Option<&Arc<Quota>> {
        let mount_quota = self.for_mount(target).and_then(|quotas| {
            let path = target.rest().unwrap_or_default().trim_end_matches('/');
            let prefix_quota = |end| quotas.beginnings.get(path.get(..end)?);
            role.and_then(|role| quotas.roles.get(&role.to_lowercase()))
                .or_else(|| quotas.paths.get(path))
                .or_else(|| (0..=path.len()).rev().find_map(prefix_quota))
                .or(quotas.mount_wide.as_ref())
        });
        let inherited_quota = || {
            let ancestors = target.above.iter().rev();
            let mut ancestor_quotas =
                ancestors.filter_map(|namespace| self.namespace_quotas.get(namespace.id()));
            ancestor_quotas.find(|quota| quota.is_inheritable)
        };
        mount_quota
            .or_else(|| self.namespace_quotas.get(target.namespace.id()))
            .or_else(inherited_quota)
    }

    fn for_mount(&self, target: &RequestTarget) -> Option<&MountQuotas> {
        self.mount_quotas.get(&target.mounted.as_ref()?.mount.accessor)
    }
}
