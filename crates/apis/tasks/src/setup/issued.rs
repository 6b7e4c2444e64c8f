//! Revokes or lists what was issued through access that has been taken away.
//!
//! A lease is revoked unless its token could obtain it again. Certificates are only listed, because a server may be using them.
//! Nothing here fails the task: taking access away must not need more permissions than giving it.

use super::{SetupKind, SetupName};
use crate::{
    Api, TaskError,
    api::{strings, typed},
    permissions::unless_denied,
};
use conclave_proto::{
    certificates::InventoryPage,
    kinds::EngineKind,
    tasks::{Step, StepOutcome, TaskReport},
    views::MountList,
};
use conclave_types::{name::matches_glob, shell};
use conclave_vault_client::objects::MountTable;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The limit on reads of entities and of an inventory's pages, and on the items of a warning.
const ITEMS_MAX: usize = 300;
/// Further accounts are dropped after the response, so that a slow database cannot hold up the task.
const AWAITED_REVOCATIONS_MAX: usize = 20;

/// The paths of rules that some members or an application no longer have.
#[derive(Default)]
pub(super) struct LostAccess {
    pub(super) paths: BTreeSet<String>,
    /// Warnings about paths that may be missing.
    pub(super) unknown: Vec<String>,
    /// Entities and groups. `None` if they are unknown.
    pub(super) member_ids: Option<BTreeSet<String>>,
    /// Whether tokens that have the setup's policy themselves lose the paths too.
    pub(super) includes_policy_holders: bool,
    /// Whether leases are only listed or cut to an end date, and nothing else is examined.
    pub(super) is_review: bool,
}

impl LostAccess {
    /// A review of all leases. It also finds what an interrupted removal left, whose paths the settings no longer have.
    pub(super) fn review() -> Self {
        Self {
            paths: ["*".to_owned()].into(),
            is_review: true,
            ..Self::default()
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Product {
    /// With its route.
    Lease(&'static str),
    Certificate,
    StaticPassword,
    IdentityToken,
}

/// The roles of one mount that issue one product.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Issuer {
    namespace: String,
    mount: String,
    kind: EngineKind,
    product: Product,
    /// A name or a glob.
    role: String,
}

#[derive(Deserialize)]
struct HeldLeases {
    leases: Vec<HeldLease>,
    is_truncated: bool,
}

#[derive(Deserialize)]
struct HeldLease {
    id: String,
    is_entitled: Option<bool>,
    entitled_for_s: Option<u64>,
    entity_id: Option<String>,
    #[serde(default)]
    policies: Vec<String>,
}

struct Sweep<'a> {
    api: &'a Api,
    setup: &'a SetupName,
    loss: &'a LostAccess,
    report: &'a mut TaskReport,
    /// Whether each entity that was examined lost the access. `None` if that is unknown.
    entities: BTreeMap<String, Option<bool>>,
}

/// The routes of an engine that issue something which outlasts the request.
fn products(kind: EngineKind) -> &'static [(&'static str, Product)] {
    use Product::{Certificate, IdentityToken, Lease, StaticPassword};
    match kind {
        EngineKind::Database => &[("creds", Lease("creds")), ("static-creds", StaticPassword)],
        EngineKind::Aws => &[("creds", Lease("creds")), ("sts", Lease("sts"))],
        EngineKind::Pki | EngineKind::Ssh => &[
            ("issue", Certificate),
            ("sign", Certificate),
            ("sign-verbatim", Certificate),
        ],
        EngineKind::Identity => &[("oidc/token", IdentityToken)],
        EngineKind::Kv | EngineKind::Transit | EngineKind::Cubbyhole | EngineKind::System => &[],
    }
}

pub(super) async fn revoke_or_list(
    api: &Api,
    setup: &SetupName,
    losses: &[LostAccess],
    report: &mut TaskReport,
) {
    for loss in losses {
        report.warnings.extend(loss.unknown.iter().cloned());
        let mut sweep = Sweep {
            api,
            setup,
            loss,
            report: &mut *report,
            entities: BTreeMap::new(),
        };
        if !loss.paths.is_empty()
            && let Err(error) = sweep.run().await
        {
            sweep.warn(format!(
                "it is unknown which leases and certificates remain valid: {}",
                error.message
            ));
        }
    }
}

impl Sweep<'_> {
    async fn run(&mut self) -> Result<(), TaskError> {
        for issuer in self.issuers().await? {
            if self.loss.is_review && !matches!(issuer.product, Product::Lease(_)) {
                continue;
            }
            let source = issuer.describe();
            if issuer.kind == EngineKind::Aws && !self.loss.is_review {
                self.warn(format!(
                    "any STS credentials from {source} remain valid until they expire, also without a lease"
                ));
            }
            let (noun, result) = match issuer.product {
                Product::Lease(route) => ("leases", self.revoke_leases(&issuer, route).await),
                Product::Certificate => ("certificates", self.list_certificates(&issuer).await),
                Product::StaticPassword => {
                    self.warn(format!(
                        "a static password that was read from {source} remains valid until it is rotated"
                    ));
                    continue;
                }
                Product::IdentityToken => {
                    self.warn(format!(
                        "any identity tokens from {source} remain valid until they expire"
                    ));
                    continue;
                }
            };
            if let Err(error) = result {
                self.warn(format!(
                    "it is unknown which {noun} from {source} remain valid: {}",
                    error.message
                ));
            }
        }
        Ok(())
    }

    async fn issuers(&mut self) -> Result<BTreeSet<Issuer>, TaskError> {
        let (api, loss) = (self.api, self.loss);
        let top = api.namespace();
        let request = json!({ "namespace": Some(top).filter(|path| !path.is_empty()) });
        let list: MountList = api.native_post("mounts/list", &request).await?;
        let table = unless_denied(api.read_as::<MountTable>("sys/mounts").await)?.flatten();
        let mut mounts = BTreeSet::from_iter(
            list.mounts
                .into_iter()
                .map(|mount| (mount.namespace, mount.path, mount.kind)),
        );
        mounts.extend(
            table
                .into_iter()
                .flatten()
                .map(|(path, mount)| (top.to_owned(), path, mount.kind)),
        );
        mounts.extend(
            [("identity/", "identity"), ("sys/", "system")]
                .map(|(path, kind)| (top.to_owned(), path.to_owned(), kind.to_owned())),
        );
        mounts.retain(|(_, path, _)| !path.starts_with("auth/"));
        let mut issuers = BTreeSet::new();
        for path in &loss.paths {
            let mut has_mount = false;
            for (namespace, mount, kind) in &mounts {
                let directory = format!("{}/{mount}", namespace.strip_prefix(top).unwrap_or(namespace));
                let (Some(rest), Some(kind)) = (pattern_below(path, &directory), EngineKind::parse(kind))
                else {
                    continue;
                };
                has_mount = true;
                for &(route, product) in products(kind) {
                    issuers.extend(pattern_below(rest, route).map(|role| {
                        Issuer {
                            namespace: namespace.clone(),
                            mount: mount.clone(),
                            kind,
                            product,
                            role: if role == "+" || role.contains("{{") {
                                "*"
                            } else {
                                role
                            }
                            .to_owned(),
                        }
                    }));
                }
            }
            let mut routes = EngineKind::all().flat_map(products);
            if !has_mount
                && !path.contains("sys/leases/")
                && routes.any(|(route, _)| path.contains(&format!("/{route}/")))
            {
                self.warn(format!("it is unknown which leases or certificates from {path} remain valid: its mount was moved or deleted, or you may not see it"));
            }
        }
        Ok(issuers)
    }

    async fn revoke_leases(&mut self, issuer: &Issuer, route: &str) -> Result<(), TaskError> {
        let (api, directory) = (
            self.api.in_namespace(&issuer.namespace),
            format!("{}{route}", issuer.mount),
        );
        let path = format!(
            "sys/leases/lookup/{directory}/{}",
            issuer.exact_role().unwrap_or_default()
        );
        let data = api.query(&path, &[("list", "true"), ("holders", "true")]).await?;
        let page: HeldLeases = typed(&path, data.unwrap_or_default())?;
        let (mut remaining, mut awaited) = (Vec::new(), 0);
        let (pattern, dry_run) = (format!("{directory}/{}/*", issuer.role), self.report.dry_run);
        for lease in page.leases {
            if self.loss.is_review {
                match lease.entitled_for_s {
                    Some(seconds) => self.shorten(&api, lease.id, seconds).await,
                    None if lease.is_entitled == Some(false) => remaining.push(lease.id),
                    None => {}
                }
                continue;
            }
            // A holder is unknown only if it is from above the caller's namespace, where the removal does not apply.
            if !matches_glob(&pattern, &lease.id) || (!dry_run && lease.is_entitled != Some(false)) {
                continue;
            }
            let has_policy =
                self.loss.includes_policy_holders && lease.policies.contains(&self.setup.policy());
            let is_affected = if has_policy {
                Some(true)
            } else {
                self.is_affected(lease.entity_id.as_deref()).await
            };
            if dry_run && is_affected == Some(false) {
                continue;
            }
            // A holder who lost the access in another way is only reported.
            if dry_run || is_affected == Some(false) {
                remaining.push(lease.id);
                continue;
            }
            let request = json!({ "lease_id": lease.id, "sync": awaited < AWAITED_REVOCATIONS_MAX });
            match api.write("sys/leases/revoke", &request).await {
                Ok(reply) => {
                    awaited += 1;
                    for warning in strings(&reply.parse::<Value>().unwrap_or_default()["warnings"]) {
                        self.warn(format!("{}: {warning}", lease.id));
                    }
                    self.report.steps.push(Step {
                        kind: "lease".to_owned(),
                        path: lease.id,
                        outcome: StepOutcome::Deleted,
                        data: None,
                    });
                }
                Err(error) => {
                    awaited = AWAITED_REVOCATIONS_MAX;
                    remaining.push(format!("{} ({})", lease.id, error.message));
                }
            }
        }
        let heading = match dry_run {
            true => "this revokes each of these leases, unless its holder keeps the access in another way"
                .to_owned(),
            false => format!(
                "these leases remain, although their holders have no access; revoke each with {}",
                issuer.command("lease revoke ID")
            ),
        };
        self.list(&heading, remaining);
        if page.is_truncated {
            return Err(TaskError::invalid("there are too many to check"));
        }
        Ok(())
    }

    async fn shorten(&mut self, api: &Api, id: String, seconds: u64) {
        // An increment of 0 would mean the role's TTL.
        let request = json!({ "lease_id": id, "increment": seconds.max(1) });
        match api.write("sys/leases/renew", &request).await {
            Ok(_) => self.report.steps.push(Step {
                kind: "lease".to_owned(),
                path: id,
                outcome: StepOutcome::Updated,
                data: None,
            }),
            Err(error) => self.warn(format!(
                "the lease {id} outlasts its holder's end date: {}",
                error.message
            )),
        }
    }

    async fn list_certificates(&mut self, issuer: &Issuer) -> Result<(), TaskError> {
        let (api, path) = (
            self.api.in_namespace(&issuer.namespace),
            format!("{}inventory", issuer.mount),
        );
        let (mut certificates, mut cursor) = (Vec::new(), Some(String::new()));
        // An entry shows only the user of a login that has one, such as a CI job. The filter also matches its role.
        let app = (self.setup.kind == SetupKind::App).then(|| format!("role:{}", self.setup.name));
        for _ in 0..ITEMS_MAX {
            let Some(position) = cursor.take() else {
                break;
            };
            let mut query = vec![
                ("state", "valid"),
                ("limit", "1000"),
                ("cursor", position.as_str()),
            ];
            query.extend(issuer.exact_role().map(|role| ("role", role)));
            query.extend(app.as_deref().map(|role| ("requester", role)));
            let page: InventoryPage = typed(&path, api.query(&path, &query).await?.unwrap_or_default())?;
            for entry in page.certificates {
                let requester = entry.requester.unwrap_or_default();
                if matches_glob(&issuer.role, &entry.role.unwrap_or_default())
                    && (app.is_some() || self.is_affected(entry.entity_id.as_deref()).await != Some(false))
                {
                    certificates.push(format!(
                        "{} ({}, requested by {requester})",
                        entry.serial_number, entry.subject
                    ));
                }
            }
            cursor = page.next_cursor;
        }
        let command = issuer.command(&format!(
            "{} revoke --mount {} --serial SERIAL",
            issuer.kind.name(),
            shell::shell_word(&issuer.mount)
        ));
        self.list(
            &format!(
                "these certificates from {} remain valid until they expire; revoke each with {command}",
                issuer.describe()
            ),
            certificates,
        );
        if cursor.is_some() {
            return Err(TaskError::invalid("there are too many to check"));
        }
        if let Some(role) = issuer.exact_role()
            && let Ok(Some(role)) = api.read(&format!("{}roles/{role}", issuer.mount)).await
            && role["no_store"] == true
        {
            return Err(TaskError::invalid("the role does not store them"));
        }
        Ok(())
    }

    /// Whether an entity is one of the members, or in one of the groups. `None` if that is unknown.
    async fn is_affected(&mut self, entity_id: Option<&str>) -> Option<bool> {
        let (Some(id), SetupKind::Team | SetupKind::Sso) = (entity_id, self.setup.kind) else {
            return Some(false);
        };
        let member_ids = self.loss.member_ids.as_ref()?;
        if member_ids.contains(id) {
            return Some(true);
        }
        if !self.entities.contains_key(id) && self.entities.len() < ITEMS_MAX {
            // An entity that is missing may have been merged into a member.
            let entity = self
                .api
                .read(&format!("identity/entity/id/{id}"))
                .await
                .ok()
                .flatten();
            let is_member = entity.map(|entity| {
                let group_ids = [strings(&entity["group_ids"]), strings(&entity["stale_group_ids"])].concat();
                group_ids.iter().any(|id| member_ids.contains(id))
            });
            self.entities.insert(id.to_owned(), is_member);
        }
        self.entities.get(id).copied().flatten()
    }

    fn list(&mut self, heading: &str, mut items: Vec<String>) {
        if items.len() > ITEMS_MAX {
            let rest = items.split_off(ITEMS_MAX);
            items.push(format!("and {} more", rest.len()));
        }
        if !items.is_empty() {
            self.warn(format!("{heading}: {}", items.join(", ")));
        }
    }

    fn warn(&mut self, warning: String) {
        if !self.report.warnings.contains(&warning) {
            self.report.warnings.push(warning);
        }
    }
}

impl Issuer {
    fn exact_role(&self) -> Option<&str> {
        Some(self.role.as_str()).filter(|role| !role.contains('*'))
    }

    fn describe(&self) -> String {
        let mount = format!("{}/{}", self.namespace, self.mount);
        format!("the role {} of {}", self.role, mount.trim_start_matches('/'))
    }

    fn command(&self, words: &str) -> String {
        format!("`conclave {words}{}`", shell::namespace_option(&self.namespace))
    }
}

/// The part of a rule's path that applies below a directory. `None` if the rule matches nothing there.
fn pattern_below<'a>(mut pattern: &'a str, directory: &str) -> Option<&'a str> {
    for segment in directory.trim_matches('/').split('/') {
        match pattern.split_once('/') {
            Some((first, rest)) if first == segment || first == "+" || first.contains("{{") => pattern = rest,
            Some(_) => return None,
            None => return segment.starts_with(pattern.strip_suffix('*')?).then_some("*"),
        }
    }
    Some(pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_reaches_the_roles_that_it_matches() {
        for (path, role) in [
            ("db/creds/a", Some("a")),
            ("+/creds/a*", Some("a*")),
            ("d*", Some("*")),
            ("db/roles/*", None),
            ("db/creds", None),
        ] {
            assert_eq!(pattern_below(path, "/db/creds/"), role, "{path}");
        }
    }

    #[test]
    fn every_credential_route_has_a_product() {
        for kind in EngineKind::all() {
            for known in kind.traits().credential_routes {
                assert!(
                    products(kind).iter().any(|(route, _)| *route == known.route),
                    "{known:?}"
                );
            }
        }
    }
}
