//! Evaluates grants: rules of actions and secret name patterns, in the form of setec's `acl` (`action`,
//! `secret`).
//!
//! In addition to setec's two keys, a rule may name a `namespace` and either a `store` or a `mount`
//! (`scope.rs`). A rule that names a mount by its path matches nothing until the path has been resolved for
//! the request.
//!
//! `audit` and `operate` are cluster-wide. A rule grants them only if it has no pattern or the pattern `*`,
//! because a narrower pattern would suggest a limit that is not enforced.

use super::{
    Action,
    capability::{self, InvalidRuleError},
    listing::{ListRules, ListWalk},
    scope::{MountPath, RuleScope, names_store},
    written::{GrantError, ITEMS_MAX, WrittenGrant},
};
use crate::name::{FullName, NamespacePath, Pattern, StoreName, StorePath};
use std::{collections::BTreeMap, fmt, sync::Arc};

/// One rule.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Grant {
    actions: Vec<Action>,
    patterns: Vec<Pattern>,
    scope: RuleScope,
}

/// Everything that a caller may do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Grants {
    rules: Arc<[Grant]>,
    /// The stores at the mount paths that the rules name, as resolved for one request.
    mounts: BTreeMap<MountPath, StorePath>,
    /// Further secrets on which `info` is allowed.
    visible: Option<SecretFilter>,
    /// What listings show. `None`: the secrets on which `info` is allowed.
    listing: Option<SharedListRules>,
}

/// A set of secrets that patterns cannot express. Two filters are equal only if they are clones.
#[derive(Clone)]
struct SecretFilter(Arc<dyn Fn(&FullName) -> bool + Send + Sync>);

impl PartialEq for SecretFilter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SecretFilter {}

impl fmt::Debug for SecretFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretFilter")
    }
}

/// List rules that are equal only to their clones.
#[derive(Clone)]
struct SharedListRules(Arc<dyn ListRules>);

impl PartialEq for SharedListRules {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SharedListRules {}

impl fmt::Debug for SharedListRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedListRules")
    }
}

/// The secrets of a store on which an action is allowed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecretCoverage {
    /// All secrets.
    All,
    /// The secrets whose names start with this prefix, which ends in `/`.
    Below(String),
    /// Some or none. Each secret must be checked individually.
    Some,
}

impl Grants {
    fn from_rules(rules: Vec<Grant>) -> Self {
        Self {
            rules: rules.into(),
            ..Self::default()
        }
    }

    /// `audit`, `operate`, both or neither, and nothing on any secret.
    pub fn cluster_wide(actions: &[Action]) -> Self {
        Self::from_rules(vec![Grant {
            actions: actions.to_vec(),
            patterns: Vec::new(),
            scope: RuleScope::Everywhere,
        }])
    }

    /// `info` on the secrets that `is_visible` accepts, and nothing else. For listings and streams of callers that have Vault
    /// policies.
    pub fn info_where(is_visible: impl Fn(&FullName) -> bool + Send + Sync + 'static) -> Self {
        Self {
            visible: Some(SecretFilter(Arc::new(is_visible))),
            ..Self::default()
        }
    }

    /// These grants, with rules that decide which names a listing shows, with or without `info`.
    pub fn with_list_rules(self, rules: Arc<dyn ListRules>) -> Self {
        Self {
            listing: Some(SharedListRules(rules)),
            ..self
        }
    }

    /// No permissions.
    pub fn none() -> Self {
        Self::default()
    }

    /// Every permission in every store and on the cluster. For `dev`, and for callers that an API authorizes
    /// by its own rules.
    pub fn all() -> Self {
        Self::from_rules(vec![Grant {
            actions: Action::ALL.to_vec(),
            patterns: vec![Pattern::new(Pattern::EVERYTHING)],
            scope: RuleScope::Everywhere,
        }])
    }

    /// These grants plus every action on every secret in every store. For callers whose access to secrets a
    /// policy decision point authorizes.
    pub fn with_every_secret(&self) -> Self {
        let is_secret_action = |action: &Action| !action.is_cluster_wide();
        let mut grants = self.rules.to_vec();
        grants.push(Grant {
            actions: Action::ALL.into_iter().filter(is_secret_action).collect(),
            patterns: vec![Pattern::new(Pattern::EVERYTHING)],
            scope: RuleScope::Everywhere,
        });
        Self::from_rules(grants)
    }

    /// The union of several grants.
    pub fn together<'a>(several: impl IntoIterator<Item = &'a Self>) -> Self {
        Self::from_rules(
            several
                .into_iter()
                .flat_map(|grants| grants.rules.iter())
                .cloned()
                .collect(),
        )
    }

    /// Builds grants from the JSON values of Tailscale's capability `tailscale.com/cap/secrets`, and returns
    /// the skipped rules too. As in setec, unknown actions grant nothing.
    pub fn from_capability<'a>(values: impl IntoIterator<Item = &'a str>) -> (Self, Vec<InvalidRuleError>) {
        let (mut grants, mut invalid_rules) = (Vec::new(), Vec::new());
        for (value, position) in values.into_iter().zip(1..) {
            let is_beyond = position > ITEMS_MAX;
            let grant = if is_beyond {
                Err(GrantError::TooMany)
            } else {
                capability::read(value).and_then(|rule| Grant::build(&rule, Strictness::SkipUnknown))
            };
            match grant {
                Ok(grant) => grants.push(grant),
                Err(error) => invalid_rules.push(InvalidRuleError { position, error }),
            }
            if is_beyond {
                break;
            }
        }
        (Self::from_rules(grants), invalid_rules)
    }

    /// Builds grants from the grants file's rules. Rejects unknown actions, and cluster-wide actions next to
    /// a narrow pattern.
    pub fn from_written(rules: &[WrittenGrant]) -> Result<Self, GrantError> {
        Self::build(rules, Strictness::Refuse)
    }

    /// Whether an action on this secret is allowed. Always false for `audit` and `operate`.
    pub fn allows(&self, action: Action, name: &FullName) -> bool {
        if action == Action::Info && self.visible.as_ref().is_some_and(|visible| (visible.0)(name)) {
            return true;
        }
        self.deciding_rule(action, name).is_some()
    }

    /// What a listing shows of a secret's name, if it starts at the directory that the first `start_bytes` name.
    pub fn walk(&self, name: &FullName, start_bytes: usize) -> ListWalk {
        match &self.listing {
            Some(rules) => rules.0.walk(name, start_bytes),
            None => ListWalk::all_or_nothing(self.allows(Action::Info, name)),
        }
    }

    /// Whether a listing of the whole store shows this secret with its metadata.
    pub fn lists_with_metadata(&self, name: &FullName) -> bool {
        let mut rules = self.listing.iter();
        self.allows(Action::Info, name) && rules.all(|rules| rules.0.walk(name, 0).shows_secret)
    }

    /// Whether list rules deny listing a directory. Rules of patterns never do: they only filter the names.
    pub fn denies_list(&self, store: &StorePath, directory: &str) -> bool {
        let mut rules = self.listing.iter();
        rules.any(|rules| !rules.0.allows_list(store, directory))
    }

    /// The 1-based position and the matching pattern of the first rule that allows an action on this secret.
    pub fn deciding_rule(&self, action: Action, name: &FullName) -> Option<(usize, &Pattern)> {
        if action.is_cluster_wide() {
            return None;
        }
        (1..).zip(self.rules.iter()).find_map(|(position, grant)| {
            if !grant.actions.contains(&action) || !self.applies(grant, &name.namespace, &name.store) {
                return None;
            }
            let mut patterns = grant.patterns.iter();
            let pattern = patterns.find(|pattern| pattern.matches(name.name.as_str()))?;
            Some((position, pattern))
        })
    }

    /// The secrets of a store on which an action is allowed, if that has a simple form.
    pub fn reach(&self, action: Action, store: &StorePath) -> SecretCoverage {
        let is_about = |grant: &&Grant| {
            grant.actions.contains(&action) && self.applies(grant, &store.namespace, &store.store)
        };
        let patterns = || {
            self.rules
                .iter()
                .filter(is_about)
                .flat_map(|grant| &grant.patterns)
        };
        if patterns().any(|pattern| pattern.as_str() == Pattern::EVERYTHING) {
            return SecretCoverage::All;
        }
        let first = patterns().next();
        let prefix = first.and_then(|pattern| pattern.as_str().strip_suffix(Pattern::EVERYTHING));
        match prefix.filter(|prefix| prefix.ends_with('/') && !prefix.contains(Pattern::EVERYTHING)) {
            Some(prefix) if patterns().all(|pattern| Some(pattern) == first) => {
                SecretCoverage::Below(prefix.to_owned())
            }
            _ => SecretCoverage::Some,
        }
    }

    /// Whether anything is allowed on any secret of a store.
    pub fn reach_into(&self, store: &StorePath) -> bool {
        let is_about_secrets = |grant: &Grant| {
            let mut actions = grant.actions.iter();
            actions.any(|action| !action.is_cluster_wide())
        };
        let mut grants = self.rules.iter();
        grants.any(|grant| self.applies(grant, &store.namespace, &store.store) && is_about_secrets(grant))
    }

    /// The stores that the rules name, possibly with repetitions. [`Self::reach_into`] accepts only stores that have the name
    /// of one of them. `None` if a rule applies to every store.
    pub fn named_stores(&self) -> Option<Vec<&StorePath>> {
        let mut stores = Vec::new();
        for grant in self.rules.iter() {
            match &grant.scope {
                RuleScope::Store(store) => stores.push(store),
                RuleScope::Mount(path) => stores.extend(self.mounts.get(path)),
                RuleScope::Everywhere => return None,
            }
        }
        Some(stores)
    }

    /// Whether `audit` or `operate` is allowed. Always false for other actions.
    pub fn allows_cluster(&self, action: Action) -> bool {
        action.is_cluster_wide()
            && self
                .rules
                .iter()
                .any(|grant| grant.actions.contains(&action) && !grant.is_limited())
    }

    /// Whether every action is allowed on every secret of the default mount.
    pub fn allows_every_secret(&self) -> bool {
        let actions = Action::ALL.into_iter();
        let secret_actions: Vec<_> = actions.filter(|action| !action.is_cluster_wide()).collect();
        self.allow_on_every_secret(&secret_actions)
    }

    /// Whether these actions are allowed on every secret of the default mount.
    pub fn allow_on_every_secret(&self, actions: &[Action]) -> bool {
        self.allow_on_whole_store(actions, &StorePath::setec())
    }

    /// Whether this is an administrator: `operate`, and every action on every secret of the default mount.
    pub fn is_administrator(&self) -> bool {
        self.allows_cluster(Action::Operate) && self.allows_every_secret()
    }

    /// Whether these actions are allowed on every secret of a store.
    pub fn allow_on_whole_store(&self, actions: &[Action], store: &StorePath) -> bool {
        self.allow_on_whole(actions, |grant| {
            self.applies(grant, &store.namespace, &store.store)
        })
    }

    /// Whether these actions are allowed on every secret of whatever is mounted at a path, now or later.
    pub fn allow_on_whole_mount(&self, actions: &[Action], mount: &MountPath) -> bool {
        self.allow_on_whole(actions, |grant| match &grant.scope {
            RuleScope::Mount(rule_mount) => rule_mount == mount,
            RuleScope::Store(_) => false,
            RuleScope::Everywhere => true,
        })
    }

    fn allow_on_whole(&self, actions: &[Action], is_in_scope: impl Fn(&Grant) -> bool) -> bool {
        let is_everything = |pattern: &Pattern| pattern.as_str() == Pattern::EVERYTHING;
        actions.iter().all(|action| {
            self.rules.iter().any(|grant| {
                grant.actions.contains(action)
                    && grant.patterns.iter().any(is_everything)
                    && is_in_scope(grant)
            })
        })
    }

    /// Whether a rule applies to the store that has this storage name.
    fn applies(&self, grant: &Grant, namespace: &NamespacePath, store: &StoreName) -> bool {
        match &grant.scope {
            RuleScope::Store(rule_store) => names_store(rule_store, namespace, store),
            RuleScope::Mount(path) => {
                let mount_store = self.mounts.get(path);
                mount_store.is_some_and(|mount_store| {
                    mount_store.namespace == *namespace && mount_store.store == *store
                })
            }
            RuleScope::Everywhere => true,
        }
    }

    /// The mount paths that the rules name, possibly with repetitions.
    pub fn mount_paths(&self) -> impl Iterator<Item = &MountPath> {
        self.rules.iter().filter_map(|grant| match &grant.scope {
            RuleScope::Mount(path) => Some(path),
            RuleScope::Store(_) | RuleScope::Everywhere => None,
        })
    }

    /// The same rules, with the stores that are at their mount paths.
    pub fn with_mounts(&self, mounts: BTreeMap<MountPath, StorePath>) -> Self {
        Self {
            rules: self.rules.clone(),
            mounts,
            visible: self.visible.clone(),
            listing: self.listing.clone(),
        }
    }

    /// The same rules, with the mount paths that were resolved for `other`.
    pub fn with_mounts_of(&self, other: &Self) -> Self {
        self.with_mounts(other.mounts.clone())
    }

    /// Whether both are copies of the same grants, apart from resolved mount paths.
    pub fn shares_rules_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.rules, &other.rules)
    }

    /// The 1-based position and the scope of each rule that has an action on secrets. The scope is `None` if the rule has no
    /// pattern, and so matches no secret.
    pub fn secret_rules(&self) -> impl Iterator<Item = (usize, Option<&RuleScope>)> {
        let rules = (1_usize..).zip(self.rules.iter());
        rules
            .filter(|(_, grant)| grant.actions.iter().any(|action| !action.is_cluster_wide()))
            .map(|(position, grant)| (position, (!grant.patterns.is_empty()).then_some(&grant.scope)))
    }

    /// The rules in the form of the grants file, for display. A rule for every mount, which no file can express, has the
    /// mount `*`.
    pub fn to_written(&self) -> Vec<WrittenGrant> {
        self.rules.iter().map(Grant::to_written).collect()
    }

    /// Whether nothing is allowed.
    pub fn is_empty(&self) -> bool {
        self.visible.is_none() && self.rules.iter().all(|grant| grant.actions.is_empty())
    }

    fn build(rules: &[WrittenGrant], strictness: Strictness) -> Result<Self, GrantError> {
        if rules.len() > ITEMS_MAX {
            return Err(GrantError::TooMany);
        }
        rules
            .iter()
            .map(|rule| Grant::build(rule, strictness))
            .collect::<Result<_, _>>()
            .map(Self::from_rules)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Strictness {
    Refuse,
    SkipUnknown,
}

impl Grant {
    fn to_written(&self) -> WrittenGrant {
        let (namespace, store, mount) = match &self.scope {
            RuleScope::Store(store) if *store == StorePath::setec() => ("", None, None),
            RuleScope::Store(store) => (store.namespace.as_str(), Some(store.store.as_str()), None),
            RuleScope::Mount(mount) => (
                mount.namespace.as_str(),
                None,
                Some(mount.path.trim_end_matches('/')),
            ),
            RuleScope::Everywhere => ("", None, Some("*")),
        };
        WrittenGrant {
            action: self
                .actions
                .iter()
                .map(|action| action.as_str().to_owned())
                .collect(),
            secret: self
                .patterns
                .iter()
                .map(|pattern| pattern.as_str().to_owned())
                .collect(),
            namespace: namespace.to_owned(),
            store: store.map(str::to_owned),
            mount: mount.map(str::to_owned),
        }
    }

    fn build(rule: &WrittenGrant, strictness: Strictness) -> Result<Self, GrantError> {
        if rule.action.len().max(rule.secret.len()) > ITEMS_MAX {
            return Err(GrantError::TooMany);
        }
        let mut actions = Vec::new();
        for text in &rule.action {
            match Action::parse(text) {
                Some(action) => actions.push(action),
                None if strictness == Strictness::SkipUnknown => {}
                None => return Err(GrantError::UnknownAction),
            }
        }
        if rule.mount.is_some() && actions.iter().any(|action| action.is_cluster_wide()) {
            if strictness == Strictness::Refuse {
                return Err(GrantError::Malformed(
                    "audit and operate apply to the whole cluster: grant them in a rule without `mount`"
                        .to_owned(),
                ));
            }
            actions.retain(|action| !action.is_cluster_wide());
        }
        let grant = Self {
            actions,
            patterns: rule.secret.iter().map(Pattern::new).collect(),
            scope: RuleScope::from_written(rule)?,
        };
        if strictness == Strictness::Refuse
            && grant.is_limited()
            && grant.actions.iter().any(|action| action.is_cluster_wide())
        {
            return Err(GrantError::LimitedClusterAction);
        }
        Ok(grant)
    }

    fn is_limited(&self) -> bool {
        !self.patterns.is_empty()
            && !self
                .patterns
                .iter()
                .any(|pattern| pattern.as_str() == Pattern::EVERYTHING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn grants(value: serde_json::Value) -> Result<Grants, GrantError> {
        let written: Vec<WrittenGrant> = serde_json::from_value(value).unwrap();
        Grants::from_written(&written)
    }

    fn name(text: &str) -> FullName {
        FullName::setec(text).unwrap()
    }

    #[test]
    fn a_rule_allows_what_it_names_and_nothing_else() {
        let grants = grants(json!([{"action": ["get"], "secret": ["dev/*", "one"]}])).unwrap();
        assert!(grants.allows(Action::Get, &name("dev/a/b")));
        assert!(grants.allows(Action::Get, &name("one")));
        assert!(!grants.allows(Action::Info, &name("one")));
        assert!(!grants.allows(Action::Get, &name("two")));
    }

    #[test]
    fn the_named_stores_include_resolved_mounts_and_rules_without_patterns() {
        let grants = grants(json!([
            {"action": ["get"]},
            {"action": ["get"], "secret": ["*"], "mount": "kv"},
            {"action": ["get"], "secret": ["*"], "mount": "absent"},
        ]))
        .unwrap();
        let store = StorePath {
            namespace: NamespacePath::root(),
            store: StoreName::new("kv_1").unwrap(),
        };
        let path = MountPath::new(NamespacePath::root(), "kv").unwrap();
        let grants = grants.with_mounts(BTreeMap::from([(path, store.clone())]));
        assert!(grants.named_stores() == Some(vec![&StorePath::setec(), &store]));
        assert!(Grants::all().named_stores().is_none());
    }

    #[test]
    fn allows_every_secret_requires_all_six_actions() {
        let six = ["get", "info", "put", "create-version", "activate", "delete"];
        let allows = |value| grants(value).unwrap().allows_every_secret();
        assert!(Grants::all().allows_every_secret());
        assert!(allows(json!([{"action": six, "secret": ["*"]}])));
        assert!(allows(json!([
            {"action": six[..3], "secret": ["a", "*"]}, {"action": six[3..], "secret": ["*"]}
        ])));
        for less in [
            json!([{"action": ["operate"]}]),
            json!([{"action": six}]),
            json!([{"action": six, "secret": ["a*"]}]),
            json!([{"action": six[1..], "secret": ["*"]}]),
            json!([{"action": six, "secret": ["*"], "store": "kv"}]),
        ] {
            assert!(!allows(less.clone()), "{less}");
        }
    }

    #[test]
    fn with_every_secret_adds_no_cluster_permission() {
        let own = grants(json!([{"action": ["audit"]}]))
            .unwrap()
            .with_every_secret();
        assert!(own.allows_every_secret() && own.allows_cluster(Action::Audit));
        assert!(!own.allows_cluster(Action::Operate));
        assert!(!Grants::none().with_every_secret().allows_cluster(Action::Audit));
    }

    #[test]
    fn rules_are_not_mixed() {
        let grants =
            grants(json!([{"action": ["get"], "secret": ["a"]}, {"action": ["put"], "secret": ["b"]}]))
                .unwrap();
        assert!(!grants.allows(Action::Get, &name("b")) && !grants.allows(Action::Put, &name("a")));
    }

    #[test]
    fn a_rule_is_about_one_store() {
        let grants = grants(json!([{"action": ["get"], "secret": ["*"]}])).unwrap();
        let mut elsewhere = name("a");
        elsewhere.namespace = NamespacePath::new("team").unwrap();
        assert!(!grants.allows(Action::Get, &elsewhere));
        let mut other_store = name("a");
        other_store.store = StoreName::new("kv").unwrap();
        assert!(!grants.allows(Action::Get, &other_store));
        assert!(
            Grants::all().allows(Action::Get, &elsewhere) && Grants::all().allows(Action::Get, &other_store)
        );
    }

    #[test]
    fn a_namespace_is_named_by_its_path_or_its_storage_name() {
        let secret = |store: &str| StorePath::from_store_field(store).unwrap().secret(name("a").name);
        for namespace in ["team", "team~1"] {
            let rule = json!({"action": ["get"], "secret": ["*"], "namespace": namespace, "store": "kv_1"});
            let grants = grants(json!([rule])).unwrap();
            assert!(grants.allows(Action::Get, &secret("team~1/kv_1")));
            for other in ["kv_1", "team~1/kv_2", "team/app~2/kv_1", "teams~1/kv_1"] {
                assert!(!grants.allows(Action::Get, &secret(other)), "{other}");
            }
        }
    }

    #[test]
    fn a_mount_rule_matches_only_the_store_that_its_path_resolved_to() {
        let unresolved = grants(json!([{"action": ["get"], "secret": ["*"], "mount": "/apps/kv/"}])).unwrap();
        let store = StorePath::from_store_field("kv_1").unwrap();
        let secret = store.secret(name("a").name);
        assert!(!unresolved.allows(Action::Get, &secret) && !unresolved.allows(Action::Get, &name("a")));
        let path = MountPath::new(NamespacePath::root(), "apps/kv").unwrap();
        let resolved = unresolved.with_mounts([(path, store)].into());
        assert!(resolved.allows(Action::Get, &secret) && !resolved.allows(Action::Get, &name("a")));
        assert!(resolved.shares_rules_with(&unresolved));
    }

    #[test]
    fn a_mount_that_could_not_be_enforced_is_rejected() {
        for rule in [
            json!({"action": ["get"], "secret": ["*"], "mount": "kv", "store": "secret"}),
            json!({"action": ["get"], "secret": ["*"], "mount": "team-*"}),
            json!({"action": ["get"], "secret": ["*"], "mount": "/"}),
            json!({"action": ["operate"], "mount": "kv"}),
        ] {
            assert!(
                matches!(grants(json!([rule])), Err(GrantError::Malformed(_))),
                "{rule}"
            );
            let (from_capability, _) = Grants::from_capability([rule.to_string().as_str()]);
            assert!(from_capability.is_empty(), "{rule}");
        }
    }

    #[test]
    fn cluster_permissions_need_a_rule_without_a_narrow_pattern() {
        assert!(
            grants(json!([{"action": ["audit"]}]))
                .unwrap()
                .allows_cluster(Action::Audit)
        );
        assert!(
            grants(json!([{"action": ["operate"], "secret": ["*"]}]))
                .unwrap()
                .allows_cluster(Action::Operate)
        );
        let narrow = json!({"action": ["operate", "get"], "secret": ["dev/*"]});
        assert_eq!(
            grants(json!([narrow.clone()])),
            Err(GrantError::LimitedClusterAction)
        );
        let (from_capability, _) = Grants::from_capability([narrow.to_string().as_str()]);
        assert!(!from_capability.allows_cluster(Action::Operate));
        assert!(from_capability.allows(Action::Get, &name("dev/x")));
        assert!(!Grants::all().allows(Action::Operate, &name("dev/x")));
        assert!(!Grants::all().allows_cluster(Action::Get));
    }

    #[test]
    fn unknown_actions_are_rejected_in_files_and_grant_nothing_in_capabilities() {
        assert_eq!(
            grants(json!([{"action": ["fetch"], "secret": ["*"]}])),
            Err(GrantError::UnknownAction)
        );
        let (grants, unusable) = Grants::from_capability([r#"{"action": ["fetch"], "secret": ["*"]}"#]);
        assert!(grants.is_empty() && unusable.is_empty());
    }
}
