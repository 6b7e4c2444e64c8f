//! Checkpoints of the audit, who signs them, its tree, and records with their proofs. All need the right `audit`, and
//! are recorded.

use super::{
    Caller, OperationError, Operations,
    call::{Call, at},
};
use conclave_audit::{
    ARCHIVED, AuditExport, Checkpoint, Cosigned, ExportPage, Log, Subject, VerifierKeys, written,
};
use conclave_cluster::{
    audit::{HASH_BYTES, PlaceProof},
    command::{Look, Operation},
    model::Action,
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{grants::Action as Right, name::FullName};
use std::{io, sync::Arc};
use tlog_tiles::Tile;
use tokio::time::Instant;

/// A new checkpoint, and what is to be proven with it.
pub struct NewCheckpoint {
    /// The signed note.
    pub note: String,
    /// The nodes that have not signed it in time.
    pub unsigned_by: Vec<String>,
    /// How many records its tree has.
    pub size: u64,
    /// What the map of places says of the secret that was asked about.
    pub place_proof: Option<PlaceProof>,
    /// That its tree begins with that of an earlier one, where that was asked.
    pub consistency: Option<Vec<[u8; 32]>>,
}

impl Operations {
    /// Makes a checkpoint of the audit as it is now, this request's record included, and gives all nodes a while to
    /// sign it. Where it is about a secret, that is recorded as being about it: so each one that was ever touched has a
    /// record that shows its name, however many were pruned.
    pub async fn audit_checkpoint(
        &self,
        caller: &Caller,
        about: Option<&FullName>,
        previous_size: Option<u64>,
        deadline: Instant,
    ) -> Result<NewCheckpoint, OperationError> {
        let subject = Subject::Other("audit checkpoint");
        let call = Call::begin(self, caller, Action::AuditRead, subject, deadline).await?;
        call.require(Right::Audit, None).await?;
        if let Some(name) = about {
            self.look_at_history(&call, name).await?;
        }
        let (checkpoint, view) = self.keep_roots(&call).await?;
        let size = checkpoint.roots.size;
        let consistency = match previous_size {
            Some(old_size) => {
                let proof = view.audit_tree()?.prove_consistency(old_size, size)?;
                let none = || {
                    OperationError::Invalid(format!(
                        "previous_size: the log has {size} records, and cannot prove that it continues one of {old_size}"
                    ))
                };
                Some(proof.ok_or_else(none)?)
            }
            None => None,
        };
        let place_proof = match about {
            Some(name) => {
                let place = call.keyring.place(name);
                Some(view.prove_place(&place)?)
            }
            None => None,
        };
        let cosigned = Cosigned::collect(&self.cluster, &call.keyring, &checkpoint, deadline).await?;
        Ok(NewCheckpoint {
            note: cosigned.note(&call.keyring, &checkpoint),
            unsigned_by: cosigned.unsigned_by,
            size,
            place_proof,
            consistency,
        })
    }

    /// Records that somebody looks at what was recorded about a secret, if anything was.
    async fn look_at_history(&self, call: &Call<'_>, name: &FullName) -> Result<(), OperationError> {
        let place = call.keyring.place(name);
        self.cluster.read_barrier(call.deadline).await?;
        let known = self.cluster.view().place(&place)?;
        if known.is_none_or(|known| known.audit_count == 0) {
            call.record_look(Look::Other).await?;
            return Err(OperationError::NotFound);
        }
        let (action, subject) = (Action::AuditRead, Subject::Secret(name));
        let look = Call::begin(self, call.caller, action, subject, call.deadline).await?;
        // That nothing lies there any more is recorded as well.
        look.propose(Operation::Look(Look::Secret(at(place)))).await?;
        Ok(())
    }

    /// One page of records with their proofs.
    pub async fn audit_export(
        &self,
        caller: &Caller,
        about: Option<&FullName>,
        mut export: AuditExport,
        deadline: Instant,
    ) -> Result<ExportPage, OperationError> {
        let mut what = "audit export".to_owned();
        for (word, time_ms) in [("from", export.since_ms), ("before", export.until_ms)] {
            if let Some(time_ms) = time_ms {
                what += &format!(" {word} {}", written(time_ms));
            }
        }
        let subject = Subject::Other(&what);
        let call = Call::begin(self, caller, Action::AuditRead, subject, deadline).await?;
        call.require(Right::Audit, None).await?;
        call.record_look(Look::Other).await?;
        export.place = about.map(|name| call.keyring.place(name));
        self.read_audit(caller, deadline, move |view, keyring| export.run(view, keyring))
            .await
    }

    /// Notes that so many records, from the first on, are archived: they may be pruned where that is required
    /// first. Answers how many are. Needs `operate`, for who says so lets them go.
    pub async fn note_archived(
        &self,
        caller: &Caller,
        records: u64,
        deadline: Instant,
    ) -> Result<u64, OperationError> {
        let what = format!("{ARCHIVED}, {records} records");
        let call = Call::begin(self, caller, Action::AuditRead, Subject::Other(&what), deadline).await?;
        call.require(Right::Operate, None).await?;
        // Another node may have signed the checkpoint that this is about.
        self.cluster.read_barrier(deadline).await?;
        let size = self.cluster.view().audit_tree()?.size();
        if records > size {
            return Err(OperationError::Invalid(format!("records: the log has {size}")));
        }
        let operation = Operation::NoteArchived { records };
        self.wait_until_known(&operation, deadline).await?;
        let (_, index) = call.carry_out(operation).await?;
        call.wait_applied(index).await?;
        let keeping = self.cluster.view().audit_keeping()?;
        Ok(keeping.unwrap_or_default().archived)
    }

    /// A tile of the audit's tree; `None` where its records were pruned, or are not there yet. A mirror reads
    /// thousands of them, so they share records.
    pub async fn audit_tile(
        &self,
        caller: &Caller,
        tile: Tile,
        deadline: Instant,
    ) -> Result<Option<Vec<u8>>, OperationError> {
        let subject = Subject::Other("audit tiles");
        let call = Call::begin(self, caller, Action::AuditRead, subject, deadline).await?;
        call.require(Right::Audit, None).await?;
        if !caller.basis.is_empty() {
            // No command finds out whether what it presented lives.
            call.read_barrier().await?;
        }
        self.shared.share_look(caller, call.action, subject)?;
        let read = move |view: &StateView, _: &Keyring| -> io::Result<Option<Vec<u8>>> {
            let hashes = view.audit_tree()?.tile(tile.level(), tile.level_index())?;
            let wanted = ..tile.width() as usize * HASH_BYTES;
            Ok(hashes.and_then(|hashes| hashes.get(wanted).map(<[u8]>::to_vec)))
        };
        let found = self.read_audit(caller, deadline, read).await?;
        if found.is_some() {
            return Ok(found);
        }
        // Perhaps another node signed the checkpoint, and this one has not applied as much.
        self.cluster.read_barrier(deadline).await?;
        self.read_audit(caller, deadline, read).await
    }

    /// The keys that sign this cluster's checkpoints.
    pub async fn audit_key(
        &self,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<VerifierKeys, OperationError> {
        let subject = Subject::Other("audit key");
        let call = Call::begin(self, caller, Action::AuditRead, subject, deadline).await?;
        call.require(Right::Audit, None).await?;
        call.record_look(Look::Other).await?;
        Ok(VerifierKeys::read(&self.cluster, &call.keyring)?)
    }

    /// Keeps the roots; answers what is to be signed, and the state as it was then.
    pub(super) async fn keep_roots(
        &self,
        call: &Call<'_>,
    ) -> Result<(Checkpoint, Arc<StateView>), OperationError> {
        self.wait_until_known(&Operation::KeepRoots, call.deadline)
            .await?;
        loop {
            let (_, entry) = call.carry_out(Operation::KeepRoots).await?;
            call.wait_applied(entry).await?;
            // None if the outcome is that of an earlier try, or others asked many times since: once more, then.
            if let Some(view) = self.cluster.view_of_roots(entry) {
                let missing = || OperationError::Damaged("the roots of the audit were not kept".to_owned());
                let roots = view.kept_roots(entry)?.ok_or_else(missing)?;
                #[cfg(feature = "planted-faults")]
                let roots = forked(roots);
                let log = Log::of(&view, &call.keyring)?;
                return Ok((Checkpoint::new(&log, entry, roots), view));
            }
        }
    }
}

/// Now and then those of another history.
#[cfg(feature = "planted-faults")]
fn forked(mut roots: conclave_cluster::audit::KeptRoots) -> conclave_cluster::audit::KeptRoots {
    if conclave_raft::planted::is_planted("forked-checkpoints") && roots.size.is_multiple_of(4) {
        roots.tree[0] ^= 1;
    }
    roots
}
