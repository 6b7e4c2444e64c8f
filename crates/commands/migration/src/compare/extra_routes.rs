//! Finds what a token gains through routes that Vault lacks. A policy written for Vault allows them by accident, with a
//! wildcard. Conclave applies a `deny` on Vault's route to them too, but not the mere lack of a capability.

use super::access::Pair;
use crate::snapshot::Namespace;
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{Acl, AclDifference, Operation, SECOND_SPELLINGS};

/// Routes without an equivalent, each with the route of Vault's that gives comparable access.
const WITHOUT_EQUIVALENT: [(&str, &str, Operation); 3] = [
    (
        "sys/internal/counters/tokens",
        "sys/internal/counters/entities",
        Operation::Read,
    ),
    (
        "sys/storage/raft/demote",
        "sys/storage/raft/remove-peer",
        Operation::Update,
    ),
    (
        "sys/storage/raft/promote",
        "sys/storage/raft/remove-peer",
        Operation::Update,
    ),
];
const ACL_POLICIES: &str = "sys/policies/acl";

/// Collects the gains of one token.
struct Gains<'a> {
    source: &'a Acl,
    conclave: &'a Acl,
    differences: Vec<AclDifference>,
}

/// The requests that the second ACL allows on Conclave's own routes, although the first allows no equivalent.
pub(super) fn gains([source, conclave]: &Pair<Acl>, namespace: &Namespace) -> Vec<AclDifference> {
    let mut gains = Gains {
        source,
        conclave,
        differences: Vec::new(),
    };
    for (path, _) in namespace
        .secret_mounts
        .iter()
        .filter(|(_, mount)| mount.has_versions())
    {
        gains.detailed_metadata(path);
    }
    gains.policies();
    if namespace.path.is_empty() {
        gains.operator_routes();
    }
    gains.differences
}

impl Gains<'_> {
    /// A detailed list returns the names in a directory, and the metadata of each.
    fn detailed_metadata(&mut self, mount: &str) {
        let (detailed_path, metadata_path) =
            (format!("{mount}/detailed-metadata"), format!("{mount}/metadata"));
        if !self
            .conclave
            .has_capability_below(&NamespacePath::root(), &format!("{detailed_path}/"))
        {
            return;
        }
        let samples = Acl::samples_below(&[self.source, self.conclave], &[&detailed_path, &metadata_path]);
        // An exact rule can name a directory without its slash.
        let keys = samples
            .iter()
            .flat_map(|sample| [sample.clone(), format!("{}/…", sample.trim_end_matches('/'))]);
        for key in keys.filter(|key| !key.starts_with('/')) {
            let directory = &key[..key.rfind('/').map_or(0, |slash| slash + 1)];
            let (list, plain_list) = (
                format!("{detailed_path}/{directory}"),
                format!("{metadata_path}/{directory}"),
            );
            let metadata = format!("{metadata_path}/{key}");
            let is_served = allows(self.conclave, &list, Operation::List) && !self.has_deny(&plain_list);
            let reveals_metadata = key != directory
                && !self.has_deny(&metadata)
                && !allows(self.source, &metadata, Operation::Read);
            if is_served && (reveals_metadata || !allows(self.source, &plain_list, Operation::List)) {
                return self.add(list, Operation::List);
            }
        }
    }

    /// Policies can be listed by prefix, and patched.
    fn policies(&mut self) {
        for directory in [ACL_POLICIES, "sys/policy"] {
            let list_path = format!("{directory}/");
            if allows(self.source, &list_path, Operation::List) || self.has_deny(&list_path) {
                continue;
            }
            let prefixes = Acl::samples_below(&[self.conclave], &[directory]).into_iter();
            let mut lists = prefixes.map(|prefix| format!("{list_path}{}/", prefix.trim_end_matches('/')));
            if let Some(list) =
                lists.find(|list| !list.ends_with("//") && allows(self.conclave, list, Operation::List))
            {
                self.add(list, Operation::List);
            }
        }
        let names = Acl::samples_below(&[self.source, self.conclave], &[ACL_POLICIES]).into_iter();
        let is_gained = |path: &String| {
            allows(self.conclave, path, Operation::Patch) && !allows(self.source, path, Operation::Update)
        };
        if let Some(path) = names.map(|name| format!("{ACL_POLICIES}/{name}")).find(is_gained) {
            self.add(path, Operation::Patch);
        }
    }

    fn operator_routes(&mut self) {
        let root = NamespacePath::root();
        // Conclave stores no backup of a key, so those routes return nothing.
        for (path, vault_paths) in SECOND_SPELLINGS
            .into_iter()
            .filter(|(path, _)| !path.ends_with("/backup"))
        {
            // A rotation is a write that needs `sudo`.
            let is_rotation = vault_paths == ["sys/rotate"];
            let permits = |acl: &Acl, path: &str, operation| {
                allows(acl, path, operation)
                    && (!is_rotation
                        || operation == Operation::Update && acl.capabilities(&root, path).contains(&"sudo"))
            };
            let gained_operation = [Operation::Update, Operation::Delete, Operation::Read]
                .into_iter()
                .find(|&operation| {
                    permits(self.conclave, path, operation)
                        && !vault_paths
                            .iter()
                            .any(|path| permits(self.source, path, operation))
                });
            if let Some(operation) =
                gained_operation.filter(|_| !self.conclave.denies_other_spelling(&root, path))
            {
                self.add(path.to_owned(), operation);
            }
        }
        for (path, vault_path, operation) in WITHOUT_EQUIVALENT {
            if allows(self.conclave, path, operation) && !allows(self.source, vault_path, operation) {
                self.add(path.to_owned(), operation);
            }
        }
    }

    fn has_deny(&self, path: &str) -> bool {
        self.conclave.has_deny(&NamespacePath::root(), path)
    }

    fn add(&mut self, path: String, operation: Operation) {
        let capability = match operation {
            Operation::List => "list",
            Operation::Patch => "patch",
            Operation::Read => "read",
            Operation::Delete => "delete",
            _ => "update",
        };
        self.differences.push(AclDifference {
            path,
            before: Vec::new(),
            after: vec![capability],
            is_wider: true,
        });
    }
}

fn allows(acl: &Acl, path: &str, operation: Operation) -> bool {
    acl.may_allow(&NamespacePath::root(), path, operation)
}
