//! Follows the ACME binding keys that an identity created to their accounts, and decides whether those are still valid.

use super::{Exposure, certificates::CredentialState, descendants::SEARCH_PROGRESS};
use crate::{ReportError, ReportOutput, log_scan::scan_log};
use conclave_audit::PlainRecord;
use conclave_audit_search::{FoundEntry, LogSnapshot, MountDirectory};
use conclave_certificates::{ItemContent, ItemKey, Snapshot};
use conclave_cluster::model::{Action, NameHmac};
use conclave_types::{
    name::StorePath,
    shell::{namespace_option, shell_word},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct BindingKeys {
    /// The ID of each key, with that of the account that used it.
    accounts: BTreeMap<String, Option<String>>,
    /// When the first one was created.
    since_ms: Option<u64>,
}

/// The part of a stored account that the report reads.
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    status: String,
}

#[derive(Serialize, Deserialize)]
struct UnusedKey {}

impl ItemContent for StoredAccount {
    const KIND: u8 = NameHmac::ACME_ACCOUNT_KIND;
}

impl ItemContent for UnusedKey {
    const KIND: u8 = NameHmac::ACME_BINDING_KIND;
}

impl BindingKeys {
    pub(super) fn add(&mut self, id: &str, time_ms: u64) {
        self.accounts.insert(id.to_owned(), None);
        self.since_ms = Some(self.since_ms.unwrap_or(time_ms).min(time_ms));
    }

    pub(super) fn count(&self) -> usize {
        self.accounts.len()
    }

    /// Returns the accounts' principals. It searches the log, because certificates outlive an account that a restore deleted.
    pub(super) fn find_accounts(
        &mut self,
        exposure: &Exposure,
        output: &mut ReportOutput,
    ) -> Result<Vec<String>, ReportError> {
        if self.since_ms.is_some() {
            let selector = exposure
                .history
                .with_index_keys(None)
                .with_actions(&[Action::Operate])
                .with_period(self.since_ms, None);
            scan_log(
                &exposure.snapshot,
                &selector,
                output,
                SEARCH_PROGRESS,
                &mut |_, details, _| {
                    if let Some((account_id, key_id)) = created_account(details)
                        && let Some(account) = self.accounts.get_mut(key_id)
                    {
                        *account = Some(account_id.to_owned());
                    }
                    Ok(())
                },
            )?;
        }
        Ok(self
            .accounts
            .values()
            .flatten()
            .map(|id| format!("key:{id}"))
            .collect())
    }

    /// Assesses a key's account or, if it has none, the key.
    pub(super) fn assess(
        &self,
        log: &LogSnapshot,
        mounts: &MountDirectory,
        store: &StorePath,
        key_id: &str,
    ) -> Result<CredentialState, ReportError> {
        let snapshot = Snapshot::new(log.view().clone(), log.keyring().clone(), store, 0);
        let account_id = self.accounts.get(key_id).and_then(Option::as_deref);
        let key = ItemKey {
            group: "",
            name: account_id.unwrap_or(key_id),
        };
        let (noun, is_valid) = match account_id {
            Some(_) => {
                let account = snapshot.item::<StoredAccount>(key)?;
                (
                    "account",
                    account.is_some_and(|account| account.content.status == "valid"),
                )
            }
            None => ("binding key", snapshot.item::<UnusedKey>(key)?.is_some()),
        };
        let mount = mounts.get(store).filter(|mount| is_valid && mount.live.is_some());
        let explanation = mount.map(|mount| {
            let path = |route: &str| format!("{}{route}/{}", mount.path, key.name);
            let request = match account_id {
                Some(_) => format!(
                    "write {} status=revoked",
                    shell_word(&path("acme/mgmt/account/keyid"))
                ),
                None => format!("delete {}", shell_word(&path("eab"))),
            };
            format!(
                "revoke: conclave api {request}{}",
                namespace_option(&mount.namespace)
            )
        });
        Ok(CredentialState {
            description: format!("ACME {noun} {}", key.name),
            // A removed mount can be restored with its accounts.
            is_valid: (!is_valid || mount.is_some()).then_some(is_valid),
            explanation,
        })
    }
}

/// The ID of the binding key that an entry creates.
pub(super) fn created_key<'a>(hit: &FoundEntry, details: &'a PlainRecord) -> Option<&'a str> {
    let detail = details
        .detail
        .as_deref()
        .filter(|_| hit.entry.action == Action::Operate)?;
    detail.strip_prefix("ACME binding key ")?.strip_suffix(" created")
}

/// The IDs of the account that an entry creates, and of its binding key.
fn created_account(details: &PlainRecord) -> Option<(&str, &str)> {
    details
        .detail
        .as_deref()?
        .strip_prefix("ACME account ")?
        .split_once(" created with the binding key ")
}
