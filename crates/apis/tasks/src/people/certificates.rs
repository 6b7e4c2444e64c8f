//! The valid X.509 and SSH certificates that a person obtained.
//!
//! A mount's inventory has those of their own tokens, also after the audit log is pruned. Only the log leads to those of a
//! credential that they gave away or unwrapped.

use super::{
    acme,
    directory::Account,
    inquiry::{Inquiry, parse, selection_batches, time_ms},
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::{
    certificates::{InventoryEntry, InventoryPage},
    kinds::EngineKind,
    mount_query::MountQuery,
    reports::ExposureRow,
    tasks::people::{CREATED_MAX, Credential, CredentialKind, LastUse},
};
use conclave_types::shell::{namespace_option, shell_word};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Each page scans a part of the mount, whatever it finds.
const PAGES_MAX: usize = 300;
const NAMES_MAX: usize = 3;

/// Where a certificate is revoked.
pub(super) struct IssuedCertificate {
    namespace: String,
    /// With a trailing slash.
    mount: String,
    serial: String,
    /// Whether it is an SSH user certificate that their own entity requested.
    pub is_own_ssh_login: bool,
}

/// A PKI or SSH mount.
#[derive(Deserialize)]
pub(super) struct IssuingMount {
    pub namespace: String,
    pub path: String,
    #[serde(rename = "type")]
    pub kind: String,
}

#[derive(Default, Deserialize)]
struct MountSelection {
    mounts: Vec<IssuingMount>,
}

/// The mounts to search, by full path: those that their entities may have used, and those of their exposure report's `rows`.
pub(super) async fn mounts(
    inquiry: &Inquiry,
    account: &Account,
    rows: &[ExposureRow],
) -> Result<BTreeMap<String, IssuingMount>, TaskError> {
    const SUBJECT: &str = "Their ACME binding keys, ACME accounts and certificates";
    let query = Vec::from_iter(account.entity_ids.iter().map(|id| ("entity", id.as_str())));
    let mut mounts = Vec::new();
    for part in selection_batches(&query) {
        let data = inquiry
            .api
            .query("sys/internal/ui/certificate-mounts", part)
            .await;
        let selection = data.and_then(|data| parse::<MountSelection>(data.unwrap_or_default()));
        mounts.extend(inquiry.tolerate(SUBJECT, selection)?.unwrap_or_default().mounts);
    }
    if !inquiry.sees_all_mounts() {
        inquiry.note(
            SUBJECT,
            "without audit or operate, only the PKI and SSH mounts that your policies name were searched",
        );
    }
    let (namespace, mut paths) = (inquiry.api.namespace(), BTreeSet::new());
    for row in rows {
        if row.detail.as_deref().and_then(audited_certificate).is_some() || acme::audited_key(row).is_some() {
            paths.extend(
                row.path
                    .as_deref()
                    .and_then(|path| path.strip_prefix(&full_path(namespace, ""))),
            );
        }
    }
    for path in paths {
        let list = inquiry
            .list_mounts(namespace, &MountQuery::default().with_path(path).route())
            .await;
        mounts.extend(
            inquiry
                .tolerate(SUBJECT, list)?
                .into_iter()
                .flatten()
                .map(|mount| IssuingMount {
                    namespace: mount.namespace,
                    path: mount.path,
                    kind: mount.kind,
                }),
        );
    }
    mounts.retain(|mount| match EngineKind::parse(&mount.kind) {
        _ if mount.path.starts_with("auth/") => false,
        Some(kind) => kind.traits().issues_certificates,
        None => {
            inquiry.note_unknown_kind(&mount.path, &mount.kind);
            false
        }
    });
    let with_path = |mount: IssuingMount| (full_path(&mount.namespace, &mount.path), mount);
    Ok(mounts.into_iter().map(with_path).collect())
}

/// The serial number and the subject in the detail of a certificate's row.
fn audited_certificate(detail: &str) -> Option<(&str, &str)> {
    detail.strip_prefix("certificate ")?.split_once(' ')
}

/// `rows` are those of the exposure report's credentials that may be valid, each with its detail.
pub(super) async fn obtained_by(
    inquiry: &Inquiry,
    account: &Account,
    mounts: &BTreeMap<String, IssuingMount>,
    rows: &[(&str, &ExposureRow)],
) -> Result<Vec<(Credential, IssuedCertificate)>, TaskError> {
    let mut certificates = BTreeMap::new();
    for mount in mounts.values() {
        for entry in inventory(inquiry, account, mount).await? {
            let mut certificate = IssuedCertificate::new(mount, &entry.serial_number);
            certificate.is_own_ssh_login = entry.kind.as_deref() == Some("ssh-user")
                && entry
                    .entity_id
                    .as_ref()
                    .is_some_and(|id| account.entity_ids.contains(id));
            let credential = certificate.describe_entry(&entry);
            certificates.insert(credential.id.clone(), (credential, certificate));
        }
    }
    for (detail, row) in rows {
        let Some((serial, subject)) = audited_certificate(detail) else {
            continue;
        };
        let path = row.path.as_deref().unwrap_or_default();
        let Some(mount) = mounts.get(path) else {
            let reason = "that mount is removed, or is not in this namespace or one below it; the exposure report lists them";
            inquiry.note(&format!("Their certificates from {path}"), reason);
            continue;
        };
        let certificate = IssuedCertificate::new(mount, serial);
        let credential = Credential {
            created_ms: Some(row.first_ms),
            caution: Some(format!(
                "{} requested it, and it may be an application's",
                row.principal
            )),
            ..certificate.describe(format!("certificate {subject}"))
        };
        certificates
            .entry(credential.id.clone())
            .or_insert((credential, certificate));
    }
    Ok(certificates.into_values().collect())
}

/// The valid certificates of a mount that their entity requested. It stops once there are more than a result can list.
async fn inventory(
    inquiry: &Inquiry,
    account: &Account,
    mount: &IssuingMount,
) -> Result<Vec<InventoryEntry>, TaskError> {
    let subject = format!(
        "Their certificates from {}",
        full_path(&mount.namespace, &mount.path)
    );
    let (api, path) = (
        inquiry.api.in_namespace(&mount.namespace),
        format!("{}inventory", mount.path),
    );
    let (mut entries, mut page_count) = (Vec::new(), 0);
    for id in &account.entity_ids {
        let (requester, mut cursor) = (format!("entity:{id}"), Some(String::new()));
        while let Some(position) = cursor.take().filter(|_| entries.len() <= CREATED_MAX) {
            page_count += 1;
            if page_count > PAGES_MAX {
                inquiry.note(
                    &subject,
                    &format!(
                        "the search stopped early; use `conclave {} inventory --mount {} --requester {requester}{}`",
                        mount.kind,
                        shell_word(&mount.path),
                        namespace_option(&mount.namespace)
                    ),
                );
                return Ok(entries);
            }
            let query = [
                ("requester", requester.as_str()),
                ("state", "valid"),
                ("limit", "1000"),
                ("cursor", position.as_str()),
            ];
            let page = api.query(&path, &query).await;
            let page = page.and_then(|data| parse::<InventoryPage>(data.unwrap_or_default()));
            let page = inquiry.tolerate(&subject, page)?.unwrap_or_default();
            entries.extend(page.certificates);
            cursor = page.next_cursor;
        }
    }
    Ok(entries)
}

impl IssuedCertificate {
    fn new(mount: &IssuingMount, serial: &str) -> Self {
        Self {
            namespace: mount.namespace.clone(),
            mount: mount.path.clone(),
            serial: serial.to_owned(),
            is_own_ssh_login: false,
        }
    }

    pub(super) async fn may_revoke(&self, api: &Api) -> Result<bool, TaskError> {
        let mut permissions = Permissions::default();
        permissions.require(&format!("{}revoke", self.mount), &["update"]);
        Ok(permissions
            .missing(&api.in_namespace(&self.namespace))
            .await?
            .is_empty())
    }

    pub(super) async fn revoke(&self, api: &Api) -> Result<(), TaskError> {
        let (api, request) = (
            api.in_namespace(&self.namespace),
            json!({"serial_number": self.serial}),
        );
        api.write(&format!("{}revoke", self.mount), &request)
            .await
            .map(drop)
    }

    fn describe(&self, description: String) -> Credential {
        let kind = CredentialKind::Certificate;
        Credential {
            id: format!(
                "{}:{}{}",
                kind.as_str(),
                full_path(&self.namespace, &self.mount),
                self.serial
            ),
            kind,
            description,
            namespace: self.namespace.clone(),
            created_ms: None,
            expires_ms: None,
            last_use: LastUse::Unknown,
            caution: None,
        }
    }

    fn describe_entry(&self, entry: &InventoryEntry) -> Credential {
        let (noun, caution) = match entry.kind.as_deref() {
            Some("ca") => (
                "CA certificate",
                Some("revoking it invalidates all that this CA has issued"),
            ),
            Some("ssh-user") => ("SSH user certificate", None),
            Some("ssh-host") => ("SSH host certificate", None),
            _ => ("certificate", None),
        };
        let names = match entry.names.as_slice() {
            [] => entry.subject.clone(),
            names if names.len() > NAMES_MAX => format!("{} and more", names[..NAMES_MAX].join(", ")),
            names => names.join(", "),
        };
        Credential {
            created_ms: entry.issue_time.as_deref().and_then(time_ms),
            expires_ms: entry.not_after.as_deref().and_then(time_ms),
            caution: caution.map(str::to_owned),
            ..self.describe(format!("{noun} for {names}"))
        }
    }
}

pub(super) fn full_path(namespace: &str, mount: &str) -> String {
    match namespace {
        "" => mount.to_owned(),
        namespace => format!("{namespace}/{mount}"),
    }
}
