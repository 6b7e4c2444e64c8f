//! One checkpoint for the export of many secrets, and proofs of single entries. Both require `audit` and are
//! audited.

use super::{
    Caller, NewCheckpoint, OperationError, Operations,
    call::{Call, by_name_key},
};
use conclave_audit::{AuditExport, PlainRecord, Subject};
use conclave_cluster::{
    audit::NameKeyProof,
    command::{MetadataRead, Operation},
    model::{Action, AuditKey, NameKey},
    state::{AuditFilter, StateView},
};
use conclave_proto::bundle::ProvenRecord;
use conclave_seal::Keyring;
use conclave_types::{audit_details, grants::Action as Right, name::FullName};
use futures::{StreamExt, stream::FuturesUnordered};
use std::io;
use tokio::time::Instant;

/// A secret whose audit entries are about to be exported.
pub struct ExportedSecret {
    /// Its name.
    pub name: FullName,
    /// The `detail` of each receipt to log about it.
    pub receipts: Vec<String>,
}

/// What a checkpoint proves about an [`ExportedSecret`].
pub struct SecretProofs {
    /// The secret's name.
    pub name: FullName,
    /// The proof of its last entry.
    pub place_proof: NameKeyProof,
    /// The entries that hold its receipts.
    pub receipts: Vec<AuditKey>,
}

/// The number of entries that one export proposes concurrently, so that they share disk syncs.
const PROPOSALS_MAX: usize = 128;
/// The number of a secret's newest entries that are read at a time to find its receipts.
const RECEIPT_PAGE_ENTRIES: usize = 4;

impl Operations {
    /// Audits the export under each secret, and then creates one checkpoint with a proof for each.
    pub async fn audit_checkpoint_of_secrets(
        &self,
        caller: &Caller,
        secrets: Vec<ExportedSecret>,
        previous_size: Option<u64>,
        deadline: Instant,
    ) -> Result<(NewCheckpoint, Vec<SecretProofs>), OperationError> {
        let subject = Subject::Other("audit checkpoint");
        let call = Call::begin(self, caller, Action::AuditRead, subject, deadline).await?;
        call.require(Right::Audit, None).await?;
        let start_ms = self.cluster.view().time_ms();
        self.audit_export_of_each(&call, &secrets).await?;
        let (checkpoint, view) = self.save_roots(&call).await?;
        let signed_checkpoint = self.sign_checkpoint(&call, &checkpoint, &view, previous_size);
        // Only the view at the checkpoint has its map of name keys.
        let checkpoint_view = view.clone();
        let proofs = self.read_audit(caller, deadline, move |_, keyring| {
            prove_secrets(&checkpoint_view, keyring, secrets, start_ms)
        });
        let (signed_checkpoint, proofs) = futures::future::try_join(signed_checkpoint, proofs).await?;
        // An entry is missing if the log rejected it, or is so small that it was already pruned.
        Ok((signed_checkpoint, proofs.ok_or(OperationError::AuditFull)?))
    }

    /// Returns the entries with these keys, with their proofs in the tree of `size` leaves.
    pub async fn audit_export_entries(
        &self,
        caller: &Caller,
        size: u64,
        keys: Vec<AuditKey>,
        deadline: Instant,
    ) -> Result<Vec<ProvenRecord>, OperationError> {
        let detail = format!("{} of selected entries", audit_details::AUDIT_EXPORT);
        let subject = Subject::Other(&detail);
        let call = Call::begin(self, caller, Action::AuditRead, subject, deadline).await?;
        call.require(Right::Audit, None).await?;
        call.audit_read(MetadataRead::Other).await?;
        self.read_audit(caller, deadline, move |view, keyring| {
            AuditExport::prove_keys(view, keyring, size, &keys)
        })
        .await
    }

    /// Writes an entry per receipt, and one for a secret without receipts. Each is its own command, because a
    /// deleted secret would make a shared one fail.
    async fn audit_export_of_each(
        &self,
        call: &Call<'_>,
        secrets: &[ExportedSecret],
    ) -> Result<(), OperationError> {
        let mut pending = FuturesUnordered::new();
        for secret in secrets {
            for number in 0..secret.receipts.len().max(1) {
                let detail = secret.receipts.get(number).cloned();
                pending.push(self.audit_export_of(call, &secret.name, detail));
                if pending.len() >= PROPOSALS_MAX {
                    pending.next().await.transpose()?;
                }
            }
        }
        while let Some(result) = pending.next().await {
            result?;
        }
        Ok(())
    }

    /// Audits a read of a secret's audit history under that secret.
    pub(super) async fn audit_export_of(
        &self,
        call: &Call<'_>,
        name: &FullName,
        detail: Option<String>,
    ) -> Result<(), OperationError> {
        let (action, subject) = (Action::AuditRead, Subject::Secret(name));
        let mut export_call = Call::begin(self, call.caller, action, subject, call.deadline).await?;
        export_call.detail = detail;
        let secret = by_name_key(export_call.keyring.name_key(name));
        // The entry is written even if the secret no longer exists.
        export_call
            .propose(Operation::Look(MetadataRead::Secret(secret)))
            .await?;
        Ok(())
    }
}

/// Returns `None` if a receipt is not in the log since the state time `start_ms`.
fn prove_secrets(
    view: &StateView,
    keyring: &Keyring,
    secrets: Vec<ExportedSecret>,
    start_ms: u64,
) -> io::Result<Option<Vec<SecretProofs>>> {
    let name_keys: Vec<_> = secrets
        .iter()
        .map(|secret| keyring.name_key(&secret.name))
        .collect();
    let place_proofs = view.prove_name_keys(&name_keys)?;
    let mut proofs = Vec::with_capacity(secrets.len());
    for ((secret, name_key), place_proof) in secrets.into_iter().zip(name_keys).zip(place_proofs) {
        let Some(receipts) = find_receipts(view, keyring, name_key, secret.receipts, start_ms)? else {
            return Ok(None);
        };
        proofs.push(SecretProofs {
            name: secret.name,
            place_proof,
            receipts,
        });
    }
    Ok(Some(proofs))
}

fn find_receipts(
    view: &StateView,
    keyring: &Keyring,
    name_key: NameKey,
    mut missing: Vec<String>,
    start_ms: u64,
) -> io::Result<Option<Vec<AuditKey>>> {
    let filter = AuditFilter {
        place: Some(name_key),
        // Without this bound, the query would probe every segment for a secret with few entries.
        since_ms: Some(start_ms),
        ..AuditFilter::default()
    };
    let (mut audit_keys, mut cursor) = (Vec::new(), None);
    while !missing.is_empty() {
        let page = view.audit(&filter, cursor, RECEIPT_PAGE_ENTRIES, true)?;
        for (key, record) in &page.records {
            if record.action != Action::AuditRead {
                continue;
            }
            let plain_record = PlainRecord::open(keyring, &record.sealed, &record.commitment);
            let detail = plain_record.ok().and_then(|plain_record| plain_record.detail);
            if let Some(position) = missing
                .iter()
                .position(|receipt| Some(receipt) == detail.as_ref())
            {
                missing.swap_remove(position);
                audit_keys.push(*key);
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    Ok(missing.is_empty().then_some(audit_keys))
}
