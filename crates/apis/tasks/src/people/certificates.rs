//! The valid X.509 and SSH certificates that a person obtained.
//!
//! A mount's inventory has those of their own tokens, also after the audit log is pruned. Only the log leads to those of a
//! credential that they gave away or unwrapped.

use super::{
    directory::Account,
    inquiry::{Inquiry, parse, time_ms},
};
use crate::{Api, TaskError, permissions::Permissions};
use conclave_proto::{
    certificates::{InventoryEntry, InventoryPage},
    kinds::EngineKind,
    reports::ExposureRow,
    tasks::people::{CREATED_MAX, Credential, CredentialKind, LastUse},
    views::MountDescription,
};
use conclave_types::shell::{namespace_option, shell_word};
use serde_json::json;
use std::collections::BTreeMap;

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

/// The PKI and SSH mounts to search.
pub(super) async fn mounts(inquiry: &Inquiry) -> Result<Vec<MountDescription>, TaskError> {
    const SUBJECT: &str = "Their ACME binding keys, ACME accounts and certificates";
    let mounts = inquiry.mounts_below(inquiry.api.namespace()).await;
    let mut mounts = inquiry.tolerate(SUBJECT, mounts)?.unwrap_or_default();
    if !inquiry.sees_all_mounts() {
        inquiry.note(
            SUBJECT,
            "without audit or operate, only the PKI and SSH mounts that your policies name were searched",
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
    Ok(mounts)
}

/// `rows` are those of the exposure report's credentials that may be valid, each with its detail.
pub(super) async fn obtained_by(
    inquiry: &Inquiry,
    account: &Account,
    mounts: &[MountDescription],
    rows: &[(&str, &ExposureRow)],
) -> Result<Vec<(Credential, IssuedCertificate)>, TaskError> {
    let mut certificates = BTreeMap::new();
    for mount in mounts {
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
        let Some((serial, subject)) = detail
            .strip_prefix("certificate ")
            .and_then(|rest| rest.split_once(' '))
        else {
            continue;
        };
        let path = row.path.as_deref().unwrap_or_default();
        let Some(mount) = mounts
            .iter()
            .find(|mount| full_path(&mount.namespace, &mount.path) == path)
        else {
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
    mount: &MountDescription,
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
    fn new(mount: &MountDescription, serial: &str) -> Self {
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
