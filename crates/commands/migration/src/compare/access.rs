//! Compares what one token may do at the source and in the destination.

use super::{
    Finding, PathCapabilities, Verdict, extra_routes,
    index::{ServerIndex, TokenAccess, neutral_accessor},
    listable::{is_in_mount, may_be_listed},
};
use crate::snapshot::{Entity, Gap, Namespace};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{Acl, AclDifference, GrantedPolicy, Identity, ListMatching};
use jiff::Timestamp;
use std::{cell::RefCell, collections::BTreeSet};

/// Something of the source, and its counterpart in the destination.
pub(super) type Pair<T> = [T; 2];

/// Compares tokens of one namespace.
pub(super) struct AccessComparer<'a> {
    pub(super) servers: Pair<ServerIndex<'a>>,
    /// The selectors of all templates on both servers.
    pub(super) selectors: BTreeSet<String>,
    /// The path segments of the policies that differ. A template value that equals one may behave unlike any other.
    pub(super) changed_segments: BTreeSet<String>,
    /// The selectors that yield an AppRole role ID.
    role_id_selectors: Vec<String>,
    list_matching: ListMatching,
    /// Sets of policies that exist unchanged on both servers, and decide all lists alike.
    verified_sets: RefCell<BTreeSet<BTreeSet<String>>>,
    now_ms: u64,
}

/// The number of paths in a finding.
const DIFFERENCES_MAX: usize = 16;
const EXTRA_ROUTE: &str =
    "allows this route, which Vault lacks, but not all that it gives access to; deny this path at the source";
const TRAILING_SLASH: &str =
    "decides this list, but the source ignores the trailing slash; add a rule for exactly this path";
const ROOT_POLICY: &str = "root";
/// The start of the name of an entity that a login created.
pub(super) const GENERATED_NAME_PREFIX: &str = "entity_";

impl<'a> AccessComparer<'a> {
    pub(super) fn new(source: &'a Namespace, destination: &'a Namespace) -> Self {
        let servers = [source, destination].map(ServerIndex::new);
        let (mut selectors, mut changed_segments) = (BTreeSet::new(), BTreeSet::new());
        for (name, policy) in servers.iter().flat_map(|server| &server.policies) {
            let has_changed = !servers[0].has_same_policy(&servers[1], name);
            for rule in policy.parse_result.iter().flat_map(|policy| policy.outline()) {
                selectors.extend(rule.selectors().map(str::to_owned));
                if has_changed {
                    let segments = rule.path.trim_end_matches('*').split('/');
                    let literal = segments.filter(|text| !text.is_empty() && !text.contains(['+', '*', '{']));
                    changed_segments.extend(literal.map(str::to_owned));
                }
            }
        }
        let mounts = source.auth_mounts.iter().chain(&destination.auth_mounts);
        let role_id_selectors = mounts
            .filter(|(_, mount)| mount.engine == "approle")
            .map(|(path, _)| format!("identity.entity.aliases.{}.name", neutral_accessor(path)))
            .filter(|selector| selectors.contains(selector))
            .collect();
        Self {
            servers,
            selectors,
            changed_segments,
            role_id_selectors,
            list_matching: list_matching(&source.server_version),
            verified_sets: RefCell::default(),
            now_ms: u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0),
        }
    }

    /// Whether the source may decide a list differently even with the same policies.
    pub(super) fn lists_differ(&self) -> bool {
        self.list_matching != ListMatching::MostSpecific
    }

    /// Why no token's entity and groups are known, if they are not.
    pub(super) fn identity_problem(&self) -> Option<&'static str> {
        let has_gap = |gap: Gap| {
            self.servers
                .iter()
                .any(|server| server.namespace.gaps.contains(&gap))
        };
        (has_gap(Gap::Entities) || has_gap(Gap::Groups))
            .then_some("the token may not read all entities and groups")
    }

    /// Whether both tokens have the same policies, with the same rules and the same template values.
    pub(super) fn are_identical(&self, [old, new]: &Pair<TokenAccess>) -> bool {
        let ([source, destination], root) = (&self.servers, NamespacePath::root());
        old.is_disabled == new.is_disabled
            && old.policies == new.policies
            && old
                .policies
                .iter()
                .all(|name| source.has_same_policy(destination, name))
            && (self.selectors.iter()).all(|selector| {
                old.identity.resolve(selector, &root) == new.identity.resolve(selector, &root)
            })
    }

    /// Compares two tokens. `subject` names their holder in the finding.
    pub(super) fn compare(&self, subject: &str, tokens: &Pair<TokenAccess>) -> Finding {
        let [old, new] = tokens;
        match (old.is_disabled, new.is_disabled) {
            (true, true) => return Finding::default(),
            (true, false) => {
                return Finding::new(
                    Verdict::Wider,
                    format!("{subject} is disabled only at the source"),
                );
            }
            (false, true) => {
                return Finding::new(
                    Verdict::Narrower,
                    format!("{subject} is disabled only in Conclave"),
                );
            }
            (false, false) => {}
        }
        let are_identical = self.are_identical(tokens);
        if are_identical && (!self.lists_differ() || self.verified_sets.borrow().contains(&old.policies)) {
            return Finding::default();
        }
        for (server, token) in self.servers.iter().zip(tokens) {
            for name in &token.policies {
                if let Some(problem) = server.policy_problem(name) {
                    return Finding {
                        restricting_policies: vec![name.clone()],
                        ..Finding::new(Verdict::Unverifiable, problem)
                    };
                }
            }
        }
        let mut differences = self.differences(tokens, are_identical);
        differences.retain(|difference| !tokens.iter().any(|token| is_own_entity(token, difference)));
        differences.sort_by_key(|difference| !difference.is_wider);
        let gains = self.gains_on_extra_routes(tokens);
        let gain_count = gains.len();
        differences.splice(..0, gains);
        differences.truncate(DIFFERENCES_MAX);
        let causes = differences.iter().enumerate().map(|(position, difference)| {
            let reason = match are_identical {
                _ if position < gain_count => EXTRA_ROUTE,
                true => TRAILING_SLASH,
                false => return self.cause(tokens),
            };
            format!(
                "policy {} {reason}",
                self.deciding_policies(&self.servers[1], new, &difference.path)
                    .join(", ")
            )
        });
        let causes: Vec<String> = causes.collect();
        let restricting_policies = match differences.first() {
            Some(first) if first.is_wider && gain_count == 0 => {
                self.deciding_policies(&self.servers[0], old, &first.path)
            }
            _ => Vec::new(),
        };
        self.hide_role_ids(tokens, &mut differences);
        let paths = differences
            .into_iter()
            .zip(causes)
            .map(|(difference, cause)| PathCapabilities {
                change: describe(&difference),
                cause,
                is_wider: difference.is_wider,
                path: difference.path,
                source: difference.before,
                conclave: difference.after,
            });
        let finding = Finding::from_differences(subject, paths.collect());
        if are_identical && finding.verdict == Verdict::Same {
            self.verified_sets.borrow_mut().insert(old.policies.clone());
        }
        Finding {
            restricting_policies,
            ..finding
        }
    }

    /// A source that matches lists as Conclave does also has its routes.
    fn gains_on_extra_routes(&self, tokens: &Pair<TokenAccess>) -> Vec<AclDifference> {
        match self.lists_differ() {
            true => extra_routes::gains(&self.acls(tokens, self.now_ms), self.servers[1].namespace),
            false => Vec::new(),
        }
    }

    fn acls(&self, tokens: &Pair<TokenAccess>, time_ms: u64) -> Pair<Acl> {
        [0, 1].map(|side| {
            acl(
                &self.servers[side],
                &tokens[side].policies,
                &tokens[side].identity,
                time_ms,
            )
        })
    }

    /// The policies that have the rule which decides a path on one server.
    fn deciding_policies(&self, server: &ServerIndex<'_>, token: &TokenAccess, path: &str) -> Vec<String> {
        let find_pattern = |policies: &BTreeSet<String>| {
            let acl = acl(server, policies, &token.identity, self.now_ms);
            let pattern = |path| acl.deciding_pattern(&NamespacePath::root(), path);
            pattern(path).or_else(|| pattern(path.trim_end_matches('/')))
        };
        let Some(deciding_pattern) = find_pattern(&token.policies) else {
            return Vec::new();
        };
        let names = token
            .policies
            .iter()
            .filter(|name| find_pattern(&[(*name).clone()].into()).as_ref() == Some(&deciding_pattern));
        names.cloned().collect()
    }

    /// A policy that differs counts even on a path without a mount, because the mount may be enabled later.
    fn is_listable(&self, directory: &str, are_policies_identical: bool) -> bool {
        let mut namespaces = self.servers.iter().map(|server| server.namespace);
        let is_mounted = || {
            self.servers
                .iter()
                .any(|server| is_in_mount(server.namespace, directory))
        };
        namespaces.any(|namespace| may_be_listed(namespace, directory))
            || !(are_policies_identical || is_mounted())
    }

    /// The words that identify an entity whose name was generated, such as `alias ada at auth/oidc`. An AppRole alias is
    /// a role ID, so its role is named instead.
    pub(super) fn describe_alias(&self, entity: &Entity) -> Option<String> {
        if !entity.name.starts_with(GENERATED_NAME_PREFIX) {
            return None;
        }
        let mounts = || {
            self.servers
                .iter()
                .flat_map(|server| &server.namespace.auth_mounts)
        };
        entity.aliases.iter().find_map(|alias| {
            let (path, mount) = mounts().find(|(_, mount)| mount.accessor == alias.mount_accessor)?;
            if mount.engine != "approle" {
                return Some(format!("alias {} at auth/{path}", alias.name));
            }
            let mut roles = mount.roles.iter();
            let (name, _) =
                roles.find(|(_, role)| role.get("role_id").is_some_and(|id| *id == alias.name))?;
            Some(format!("role {name} at auth/{path}"))
        })
    }

    /// The differences now, and those that appear when a rule expires.
    fn differences(&self, tokens: &Pair<TokenAccess>, are_identical: bool) -> Vec<AclDifference> {
        let (mut differences, mut time_ms) = (Vec::new(), self.now_ms);
        let is_listable = |directory: &str| self.is_listable(directory, are_identical);
        loop {
            let [old, new] = self.acls(tokens, time_ms);
            for difference in old.differences_in_listable(self.list_matching, &new, &is_listable) {
                if time_ms == self.now_ms || !differences.contains(&difference) {
                    differences.push(difference);
                }
            }
            match old.valid_until_ms().into_iter().chain(new.valid_until_ms()).min() {
                Some(until_ms) if until_ms < u64::MAX => time_ms = until_ms + 1,
                _ => return differences,
            }
        }
    }

    fn cause(&self, [old, new]: &Pair<TokenAccess>) -> String {
        let [source, destination] = &self.servers;
        let causes = old.policies.union(&new.policies).filter_map(|name| {
            let state = if !new.policies.contains(name) {
                "is attached only at the source"
            } else if !old.policies.contains(name) {
                "is attached only in Conclave"
            } else if source.has_same_policy(destination, name) {
                return None;
            } else if !destination.policies.contains_key(name) {
                "does not exist in Conclave"
            } else if !source.policies.contains_key(name) {
                "exists only in Conclave"
            } else {
                "differs"
            };
            Some(format!("policy {name} {state}"))
        });
        let causes: Vec<String> = causes.take(3).collect();
        match causes.is_empty() {
            true => "its entity or groups fill a policy template differently".to_owned(),
            false => causes.join(", "),
        }
    }

    /// A role ID is half of a credential, and a template can put it into a path.
    fn hide_role_ids(&self, tokens: &Pair<TokenAccess>, differences: &mut [AclDifference]) {
        let root = NamespacePath::root();
        for token in tokens {
            let selectors = self.role_id_selectors.iter();
            for role_id in selectors.filter_map(|selector| token.identity.resolve(selector, &root)) {
                for difference in differences.iter_mut() {
                    difference.path = difference.path.replace(role_id, "ROLE_ID");
                }
            }
        }
    }
}

impl Finding {
    pub(super) fn new(verdict: Verdict, detail: impl Into<String>) -> Self {
        Self {
            verdict,
            detail: detail.into(),
            ..Self::default()
        }
    }

    /// The first difference, which must be the most severe, gives the verdict and the detail.
    fn from_differences(subject: &str, differences: Vec<PathCapabilities>) -> Self {
        let Some(first) = differences.first() else {
            return Self::default();
        };
        let finding = Self::new(
            first.verdict(),
            format!("{subject} {}: {}", first.change, first.cause),
        );
        Self {
            subject: subject.to_owned(),
            differences,
            ..finding
        }
    }
}

/// OpenBao 2.6, whose version Conclave reports, matches lists as Conclave does. Vault 2.0 does not, and every lower
/// version is assumed not to. An unknown version is that of a planned Conclave.
fn list_matching(version: &str) -> ListMatching {
    let mut numbers = version
        .trim_start_matches('v')
        .split('.')
        .map(|number| number.parse::<u32>().ok());
    match (numbers.next().flatten(), numbers.next().flatten()) {
        (Some(major), Some(minor)) if (major, minor) < (2, 6) => ListMatching::WithoutSlashFirst,
        _ => ListMatching::MostSpecific,
    }
}

fn acl(server: &ServerIndex<'_>, policies: &BTreeSet<String>, identity: &Identity, time_ms: u64) -> Acl {
    let namespace = NamespacePath::root();
    if policies.contains(ROOT_POLICY) {
        return Acl::root(&namespace);
    }
    let granted_policies = policies.iter().filter_map(|name| {
        let indexed_policy = server.policies.get(name)?;
        Some(GrantedPolicy {
            policy: indexed_policy.parse_result.as_ref().ok()?,
            namespace: &namespace,
            filling: indexed_policy.options,
        })
    });
    Acl::from_policies(granted_policies, identity, time_ms)
}

/// Whether the difference is only that a token reads its own entity, which has another ID or name on each server.
fn is_own_entity(token: &TokenAccess, difference: &AclDifference) -> bool {
    let Some(entity) = &token.identity.entity else {
        return false;
    };
    let is_own = |prefix: &str, key: &str| difference.path.strip_prefix(prefix) == Some(key);
    (is_own("identity/entity/id/", &entity.id) || is_own("identity/entity/name/", &entity.name))
        && difference.before.iter().chain(&difference.after).eq([&"read"])
}

/// A phrase such as `gains read on kv/app`.
fn describe(difference: &AclDifference) -> String {
    let AclDifference {
        path,
        before,
        after,
        is_wider,
    } = difference;
    let (verb, more, fewer) = match is_wider {
        true => ("gains", after, before),
        false => ("loses", before, after),
    };
    let capabilities: Vec<&str> = more
        .iter()
        .copied()
        .filter(|name| !fewer.contains(name))
        .collect();
    match capabilities.is_empty() {
        true => format!("has different constraints on {path}"),
        false => format!("{verb} {} on {path}", capabilities.join(", ")),
    }
}
