//! Each kind of registry record has a history view, or a reason for having none.

use conclave_testkit::repository;
use std::{collections::BTreeSet, fs, path::Path};

/// The records without a view, as `CRATE::TYPE`, by reason.
const WITHOUT_VIEW: &[(&str, &[&str])] = &[
    (
        "It is an index, a counter or a copy, which is written with the record that it is about",
        &[
            "mounts::HandshakeCertificates",
            "mounts::NamespaceId",
            "mounts::RoleCertificates",
            "vault-auth-approle::RoleIdIndex",
            "vault-database::AccountOwners",
            "vault-database::Publisher",
            "vault-database::RoleCount",
            "vault-identity-tokens::KeyUsers",
            "vault-permissions::CertificateLink",
            "vault-permissions::EntityIndex",
            "vault-permissions::GroupChangeCount",
        ],
    ),
    (
        "It is bookkeeping that no request edits",
        &[
            "mounts::DefaultMountMarker",
            "mounts::DeletedMount",
            "mounts::ImportedId",
            "mounts::RemovalRecord",
            "service::NodeKeys",
            "vault-identity-tokens::DefaultAddress",
            "vault-pki::DestroyedAuthority",
            "vault-ssh::KnownCa",
            "vault-sys::ImportRecord",
        ],
    ),
    (
        "It is a key, a CA or a credential, which undo must not bring back",
        &[
            "operations::KeyRecord",
            "service::Device",
            "service::DeviceCaSet",
            "vault-oidc-provider::ClientSecret",
            "vault-pki::AuthorityRecord",
            "vault-ssh::Issuers",
        ],
    ),
    (
        "It revokes or blocks logins, which undo must not lift",
        &["operations::ImportBlocks", "vault-auth-cert::Crls"],
    ),
    (
        "It configures the cluster's operation, which the audit log covers",
        &["audit-devices::Device", "service::PublicAddress"],
    ),
];

#[test]
fn each_record_has_a_view_or_a_reason() {
    let (mut without_view, mut view_count) = (BTreeSet::new(), 0);
    let entries = |directory: &Path| {
        let entries = fs::read_dir(directory).into_iter().flatten();
        entries.map(|entry| entry.expect("an entry").path())
    };
    for directory in entries(&repository().join("crates")).flat_map(|group| entries(&group)) {
        let crate_name = directory.file_name().expect("a name").display();
        for (record, has_view) in records(&source(&directory.join("src"))) {
            if has_view {
                view_count += 1;
            } else {
                without_view.insert(format!("{crate_name}::{record}"));
            }
        }
    }
    let listed = WITHOUT_VIEW.iter().flat_map(|(_, records)| *records);
    let listed: BTreeSet<String> = listed.map(|record| (*record).to_owned()).collect();
    let mismatches: Vec<_> = without_view.symmetric_difference(&listed).collect();
    assert!(
        mismatches.is_empty(),
        "each needs either a view or a reason: {mismatches:?}"
    );
    assert!(view_count >= 30, "the scan found only {view_count} views");
}

/// The code below a directory, without inline unit tests.
fn source(directory: &Path) -> String {
    let mut code = String::new();
    for entry in fs::read_dir(directory).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            code += &source(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).expect("text");
            code += text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        }
    }
    code
}

/// Each type of one crate that implements `Record`, directly or with the crate's `json_record!`, and whether it has a view.
fn records(code: &str) -> Vec<(String, bool)> {
    let items = |start: &'static str, end: &'static str| {
        code.split(start).skip(1).map(move |rest| {
            let item = rest.split(end).next().unwrap_or_default().trim_start();
            let name: String = item.chars().take_while(char::is_ascii_alphanumeric).collect();
            (name, item.contains("fn history_view"))
        })
    };
    // In a macro's definition the type is `$record`, so its name is empty.
    let (definitions, mut records): (Vec<_>, Vec<_>) = items(" Record for ", "\n}")
        .chain(items("::Record for ", "\n}"))
        .partition(|(name, _)| name.is_empty());
    let macro_has_view = definitions.iter().any(|(_, has_view)| *has_view);
    let invocations = items("\njson_record!(", ");\n");
    records.extend(invocations.map(|(name, has_view)| (name, has_view || macro_has_view)));
    records
}
