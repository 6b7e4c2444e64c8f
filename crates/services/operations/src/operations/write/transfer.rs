//! Copies or moves a value from one secret to another.
//!
//! The caller does not get the value, but readers of the destination do. So a transfer counts as a read of
//! the source, and is audited under both secrets.

use super::{CasCondition, PutOptions, WriteRules};
use crate::operations::{
    Caller, MetadataHook, OperationError, Operations, WriteResult,
    call::{Call, by_name_key},
    cas_retry::ConflictBackoff,
    change::USER_DELETION,
    target::audit_name,
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{Operation, Precondition, Step, VersionRef},
    model::{Action, Version},
};
use conclave_types::{grants::Action as Right, name::FullName};
use futures::future::BoxFuture;
use tokio::time::Instant;

/// What happens to the source.
#[derive(Clone, Copy)]
pub enum Transfer<'a> {
    /// It stays as it is.
    Copy,
    /// Its active version is soft-deleted. `deleter` is the same caller, as authorized for that deletion.
    Move { deleter: &'a Caller },
}

/// What a transfer does to the destination's metadata.
#[derive(Clone, Copy)]
struct MetadataHooks<'a> {
    metadata_hook: Option<&'a MetadataHook<'a>>,
    on_creation: Option<&'a MetadataHook<'a>>,
}

impl Operations {
    /// Writes the active version of one secret as a new version of another, which is created if necessary. It
    /// is one command, so a single-read value is used up only if it arrives.
    ///
    /// Requires `get` on the source, `delete` too for a move, and `put` and `activate` on the destination.
    /// Each name comes with the caller as authorized for it. `metadata_hook` inspects the destination's
    /// metadata ([`crate::operations::NewVersion::about`]).
    ///
    /// # Errors
    /// [`OperationError::NotFound`], [`OperationError::VersionNotFound`] and [`OperationError::NotAvailable`]
    /// are about the source.
    pub async fn transfer(
        &self,
        source: (&Caller, &FullName),
        destination: (&Caller, &FullName),
        transfer: Transfer<'_>,
        metadata_hook: Option<&MetadataHook<'_>>,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        let hooks = MetadataHooks {
            metadata_hook,
            on_creation: None,
        };
        self.transfer_with(source, destination, transfer, hooks, deadline)
            .await
    }

    /// As [`Self::transfer`], and sets the destination's metadata only if the transfer creates it
    /// ([`crate::operations::NewVersion::on_creation`]).
    pub async fn transfer_with_initial_metadata(
        &self,
        source: (&Caller, &FullName),
        destination: (&Caller, &FullName),
        transfer: Transfer<'_>,
        on_creation: &MetadataHook<'_>,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        let hooks = MetadataHooks {
            metadata_hook: None,
            on_creation: Some(on_creation),
        };
        self.transfer_with(source, destination, transfer, hooks, deadline)
            .await
    }

    fn transfer_with<'a>(
        &'a self,
        source: (&'a Caller, &'a FullName),
        destination: (&'a Caller, &'a FullName),
        transfer: Transfer<'a>,
        hooks: MetadataHooks<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WriteResult, OperationError>> {
        Box::pin(async move {
            if source.1 == destination.1 {
                let same = "the source and the destination are the same secret";
                return Err(OperationError::Invalid(same.to_owned()));
            }
            let mut backoff = ConflictBackoff::default();
            loop {
                match self
                    .transfer_once(source, destination, transfer, hooks, deadline)
                    .await
                {
                    // A concurrent request changed the source.
                    Err(OperationError::Changing) => backoff.wait(deadline).await?,
                    write_result => return write_result,
                }
            }
        })
    }

    async fn transfer_once(
        &self,
        (reader, from): (&Caller, &FullName),
        (writer, to): (&Caller, &FullName),
        transfer: Transfer<'_>,
        hooks: MetadataHooks<'_>,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        let mut read_call = Call::begin(self, reader, Action::Get, Subject::Secret(from), deadline).await?;
        read_call.require(Right::Get, None).await?;
        let mut delete_call = match transfer {
            Transfer::Copy => None,
            Transfer::Move { deleter } => {
                let (action, subject) = (Action::DeleteVersion, Subject::Secret(from));
                let delete_call = Call::begin(self, deleter, action, subject, deadline).await?;
                delete_call.require(Right::Delete, None).await?;
                Some(delete_call)
            }
        };
        let mut write_call = Call::begin(self, writer, Action::Put, Subject::Secret(to), deadline).await?;
        write_call.require(Right::Put, None).await?;
        write_call.require(Right::Activate, None).await?;
        self.wait_briefly_for_version(FETCH, deadline).await?;
        let destination_key = write_call.keyring.name_key(to);
        let store = self.current_store_settings(&write_call, &to.store_path()).await?;
        if store.check_and_set_required {
            let error = OperationError::CheckAndSetRequired;
            return Err(write_call.audit_failure(destination_key, error).await);
        }
        let _guard = self.changes.lock_name_key(&destination_key, deadline).await?;
        // Any active version will do, because the command names it.
        let accept_any = |_, _| Ok(());
        let source_key = read_call.keyring.name_key(from);
        let active_value = self
            .read_active_value(&read_call, from, source_key, accept_any)
            .await?;
        self.check_size(&active_value.value)?;
        // A read limit is no obstacle: the transfer spends one of the source's reads.
        if let Err(error) = active_value.check_limits(store.lifetime_ms.is_some(), true) {
            return Err(write_call.audit_failure(destination_key, error).await);
        }
        read_call.detail = Some(format!("to {}", audit_name(to)));
        if let Some(delete_call) = &mut delete_call {
            delete_call.detail.clone_from(&read_call.detail);
        }
        write_call.detail = Some(format!("from {}", audit_name(from)));
        write_call.precondition = Some(Precondition::Unchanged {
            secret: active_value.secret,
            revision: active_value.revision,
        });
        let options = PutOptions {
            store: Some(store),
            metadata_hook: hooks.metadata_hook,
            on_creation: hooks.on_creation,
            before: source_steps(&read_call, delete_call.as_ref(), from, active_value.version),
            ..PutOptions::default()
        };
        let rules = WriteRules::activating(Some(WriteRules::KEEP_VERSIONS)).following(CasCondition::Anything);
        match self
            .try_put(
                &write_call,
                to,
                destination_key,
                &active_value.value,
                &rules,
                &options,
            )
            .await?
        {
            Ok(put_result) => {
                let write_result = self.read_after_write(&write_call, to, put_result).await;
                let time_ms = self.cluster.view().time_ms();
                self.record_read(reader, active_value.secret, active_value.version, time_ms);
                write_result
            }
            Err(rejection) => Err(rejection.into()),
        }
    }
}

/// The steps that read the source and, for a move, delete its version.
fn source_steps(
    read_call: &Call<'_>,
    delete_call: Option<&Call<'_>>,
    from: &FullName,
    version: Version,
) -> Vec<Step> {
    let secret_ref = by_name_key(read_call.keyring.name_key(from));
    let mut steps = vec![read_call.step(Operation::Disclose {
        at: secret_ref,
        which: VersionRef::Number(version),
        unless_active_is: None,
    })];
    steps.extend(delete_call.map(|delete_call| {
        delete_call.step(Operation::ChangeKnownVersions {
            at: secret_ref,
            versions: vec![version],
            change: USER_DELETION,
        })
    }));
    steps
}
