//! Describes and compares what ACLs allow, by asking them about every route of one sample in each scope.

use super::{
    Unknown,
    evaluator::{Evaluator, LoginAcls},
    require,
};
use conclave_proto::{
    printed_name,
    tasks::effective::{AccessChange, EffectiveRow},
};
use conclave_service::mounts::{Engine, LocatedMount};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{
    Operation::{self, Create, Delete, List, Patch, Read, Scan, Update},
    Parameters, PathScope, Request,
};
use std::collections::BTreeSet;

const ROWS_MAX: usize = 2_000;
const TOO_MANY: &str = "the policies have too many rules";

/// The name of an operation, and a route and request that carry it out.
type Route = (&'static str, &'static str, Operation);

const KV_V1_ROUTES: &[Route] = &[
    ("read", "", Read),
    ("list", "", List),
    ("list", "", Scan),
    ("create", "", Create),
    ("write", "", Update),
    ("delete", "", Delete),
];
const KV_V2_ROUTES: &[Route] = &[
    ("read", "data/", Read),
    ("list", "metadata/", List),
    ("list", "metadata/", Scan),
    ("create", "data/", Create),
    ("write", "data/", Update),
    ("write", "data/", Patch),
    ("delete", "data/", Delete),
    ("delete", "delete/", Update),
    ("undelete", "undelete/", Update),
    ("destroy", "destroy/", Update),
    ("destroy", "metadata/", Delete),
    ("read-metadata", "metadata/", Read),
    ("read-metadata", "subkeys/", Read),
    ("write-metadata", "metadata/", Create),
    ("write-metadata", "metadata/", Update),
    ("write-metadata", "metadata/", Patch),
];
/// For all other paths, operations have the names of their capabilities.
const CAPABILITIES: &[Route] = &[
    ("read", "", Read),
    ("list", "", List),
    ("scan", "", Scan),
    ("create", "", Create),
    ("update", "", Update),
    ("patch", "", Patch),
    ("delete", "", Delete),
];

/// A row without operations, and the requests that stand for it. Their paths start at the root namespace.
pub(super) struct Probe {
    row: EffectiveRow,
    requests: Vec<(&'static str, String, Operation)>,
}

impl Probe {
    fn new(mount: Option<&LocatedMount>, routes: &[Route], scope: PathScope) -> Self {
        let PathScope { pattern, sample } = scope;
        let mut row = EffectiveRow {
            name: pattern.clone(),
            ..EffectiveRow::default()
        };
        if let Some(mount) = mount {
            let is_default = mount.mount.is_setec();
            let name = match pattern.strip_suffix('*') {
                Some("") if is_default => "/",
                Some(directory) if directory.is_empty() || directory.ends_with('/') => directory,
                _ => &pattern,
            };
            row.mount = mount.namespace.path_of(&mount.path);
            row.name = printed_name::format(&row.mount, is_default, name);
        }
        let requests = routes.iter().filter_map(|&(name, route, operation)| {
            let is_list = matches!(operation, List | Scan);
            let slash = if is_list && !sample.ends_with('/') {
                "/"
            } else {
                ""
            };
            // A single secret cannot be listed.
            (!is_list || mount.is_none() || pattern.ends_with(['*', '+']))
                .then(|| (name, format!("{}{route}{sample}{slash}", row.mount), operation))
        });
        let requests = requests.collect();
        Self {
            row: EffectiveRow { pattern, ..row },
            requests,
        }
    }

    /// What at least one of the logins may do.
    pub(super) fn row(&self, access: &LoginAcls) -> EffectiveRow {
        let (namespace, mut row, mut has_sudo) = (&NamespacePath::root(), self.row.clone(), false);
        for (name, path, operation) in &self.requests {
            let request = Request {
                namespace,
                path,
                operation: *operation,
                parameters: Parameters::None,
                wrap_for: None,
            };
            for acl in access
                .acls
                .iter()
                .filter(|acl| acl.may_allow(namespace, path, *operation))
            {
                row.operations.push((*name).to_owned());
                row.is_conditional |=
                    acl.decide(&request).is_none() || acl.restricts_parameters(namespace, path);
                has_sudo |= row.mount.is_empty() && acl.capabilities(namespace, path).contains(&"sudo");
            }
        }
        row.operations.dedup();
        row.operations.extend(has_sudo.then(|| "sudo".to_owned()));
        row
    }

    /// Whether one of these operations is allowed by one of these rules.
    fn is_granted_by(&self, operations: &[String], access: &LoginAcls, rules: &Rules) -> bool {
        let namespace = &NamespacePath::root();
        let mut requests = self
            .requests
            .iter()
            .filter(|(name, ..)| operations.iter().any(|other| other == name));
        requests.any(|(_, path, operation)| {
            let capability = CAPABILITIES
                .iter()
                .find(|route| route.2 == *operation)
                .map(|route| route.0);
            let acls = access
                .acls
                .iter()
                .filter(|acl| acl.may_allow(namespace, path, *operation));
            acls.filter_map(|acl| acl.deciding_pattern(namespace, path).zip(capability))
                .any(|rule| rules.contains(&rule))
        })
    }
}

/// The probes for the secrets of each KV mount, and then those for other paths.
pub(super) async fn probes(
    evaluator: &Evaluator<'_>,
    patterns: &BTreeSet<String>,
) -> Result<Vec<Probe>, Unknown> {
    let too_many = || Unknown(TOO_MANY.to_owned());
    let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
    let (mut probes, mut other_patterns) = (Vec::new(), patterns.clone());
    for mount in evaluator.kv_mounts_of(&patterns).await? {
        evaluator.check_time().await?;
        let path = mount.namespace.path_of(&mount.path);
        let routes = if mount.mount.engine == Engine::KvV1 {
            KV_V1_ROUTES
        } else {
            KV_V2_ROUTES
        };
        let directories: BTreeSet<String> = routes.iter().map(|route| format!("{path}{}", route.1)).collect();
        let directories = Vec::from_iter(directories);
        // A rule for exactly one directory matches no secret, so it is shown as a path.
        other_patterns.retain(|pattern| {
            pattern.ends_with('/')
                || !directories
                    .iter()
                    .any(|directory| pattern.starts_with(directory.as_str()))
        });
        let mut scopes = PathScope::below(&patterns, &directories).ok_or_else(too_many)?;
        scopes.retain(|scope| !scope.pattern.is_empty() && !scope.pattern.ends_with('/'));
        probes.extend(
            scopes
                .into_iter()
                .map(|scope| Probe::new(Some(&*mount), routes, scope)),
        );
        require(probes.len() <= ROWS_MAX, TOO_MANY)?;
    }
    let scopes = PathScope::of(&other_patterns).ok_or_else(too_many)?;
    probes.extend(
        scopes
            .into_iter()
            .map(|scope| Probe::new(None, CAPABILITIES, scope)),
    );
    Ok(probes)
}

pub(super) async fn describe(
    evaluator: &Evaluator<'_>,
    access: &LoginAcls,
) -> Result<Vec<EffectiveRow>, Unknown> {
    if access.is_root {
        let pattern = evaluator.call.address.namespace.path_of("*");
        return Ok(vec![EffectiveRow {
            name: pattern.clone(),
            pattern,
            operations: vec!["root".to_owned()],
            ..EffectiveRow::default()
        }]);
    }
    let mut rows = Vec::new();
    for probe in probes(evaluator, &access.patterns).await? {
        evaluator.check_time().await?;
        rows.push(probe.row(access));
    }
    Ok(rows)
}

pub(super) async fn compare(
    evaluator: &Evaluator<'_>,
    before: &LoginAcls,
    after: &LoginAcls,
) -> Result<AccessChange, Unknown> {
    let (mut change, old_rules) = (AccessChange::default(), rules(evaluator, before)?);
    for probe in probes(evaluator, &(&before.patterns | &after.patterns)).await? {
        evaluator.check_time().await?;
        let (old, new) = (probe.row(before), probe.row(after));
        let gain = excess(&new, &old);
        change.widens |= probe.is_granted_by(&gain.operations, after, &old_rules);
        change.gains.push(gain);
        change.loses.push(excess(&old, &new));
    }
    (change.gains, change.loses) = (with_exceptions(&change.gains), with_exceptions(&change.loses));
    // This covers templated rules, whose patterns are not in `old_rules`.
    change.widens |= !change.gains.is_empty() && rules(evaluator, after)?.is_subset(&old_rules);
    Ok(change)
}

/// What `row` allows beyond `other`. Dropping the conditions allows more of every operation.
pub(super) fn excess(row: &EffectiveRow, other: &EffectiveRow) -> EffectiveRow {
    let mut row = row.clone();
    if row.is_conditional || !other.is_conditional {
        row.operations
            .retain(|operation| !other.operations.contains(operation));
    }
    row
}

/// The rows with operations, and the empty ones within those.
fn with_exceptions(rows: &[EffectiveRow]) -> Vec<EffectiveRow> {
    let changed: Vec<_> = rows.iter().filter(|row| !row.operations.is_empty()).collect();
    let is_relevant = |row: &&EffectiveRow| {
        !row.operations.is_empty()
            || changed
                .iter()
                .any(|outer| outer.mount == row.mount && PathScope::may_cover(&outer.pattern, &row.pattern))
    };
    rows.iter().filter(is_relevant).cloned().collect()
}

/// Patterns, each with a capability that a policy gives there, whether or not another rule overrides it.
type Rules = BTreeSet<(String, &'static str)>;

fn rules(evaluator: &Evaluator<'_>, access: &LoginAcls) -> Result<Rules, Unknown> {
    let (namespace, mut rules) = (&evaluator.call.address.namespace, Rules::new());
    for policy in access.policies.values() {
        for rule in policy.to_granted_policy(&namespace.path)?.policy.outline() {
            rules.extend(
                rule.capabilities
                    .iter()
                    .map(|name| (namespace.path_of(&rule.path), *name)),
            );
        }
    }
    Ok(rules)
}
