//! Copies or moves a value from one secret to another.
//!
//! The caller does not get the value, but readers of the destination do. So a transfer counts as a read of
//! the source, and is audited under both secrets.

use super::{CasCondition, PutOptions, WriteRules};
use crate::operations::{
    Caller, MetadataHook, OperationError, Operations, WriteResult,
    call::{Call, by_name_key},
    cas_retry::Backoff,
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
    about: Option<&'a MetadataHook<'a>>,
    on_creation: Option<&'a MetadataHook<'a>>,
}

impl Operations {
    /// Writes the active version of one secret as a new version of another, which is created if necessary. It
    /// is one command, so a single-read value is used up only if it arrives.
    ///
    /// Requires `get` on the source, `delete` too for a move, and `put` and `activate` on the destination.
    /// Each name comes with the caller as authorized for it. `about` inspects the destination's metadata
    /// ([`crate::operations::NewVersion::about`]).
    ///
    /// # Errors
    /// [`OperationError::NotFound`], [`OperationError::VersionNotFound`] and [`OperationError::NotAvailable`]
    /// are about the source.
    pub async fn transfer(
        &self,
        source: (&Caller, &FullName),
        destination: (&Caller, &FullName),
        transfer: Transfer<'_>,
        about: Option<&MetadataHook<'_>>,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        let hooks = MetadataHooks {
            about,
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
            about: None,
            on_creation: Some(on_creation),
        };
        self.transfer_with(source, destination, transfer, hooks, deadline)
            .await
    }

    async fn transfer_with(
        &self,
        source: (&Caller, &FullName),
        destination: (&Caller, &FullName),
        transfer: Transfer<'_>,
        hooks: MetadataHooks<'_>,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        if source.1 == destination.1 {
            let same = "the source and the destination are the same secret";
            return Err(OperationError::Invalid(same.to_owned()));
        }
        let mut tries = Backoff::default();
        loop {
            match self
                .transfer_once(source, destination, transfer, hooks, deadline)
                .await
            {
                // A concurrent request changed the source.
                Err(OperationError::Changing) => tries.wait(deadline).await?,
                written => return written,
            }
        }
    }

    async fn transfer_once(
        &self,
        (reader, from): (&Caller, &FullName),
        (writer, to): (&Caller, &FullName),
        transfer: Transfer<'_>,
        hooks: MetadataHooks<'_>,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        let mut reading = Call::begin(self, reader, Action::Get, Subject::Secret(from), deadline).await?;
        reading.require(Right::Get, None).await?;
        let mut deleting = match transfer {
            Transfer::Copy => None,
            Transfer::Move { deleter } => {
                let (action, subject) = (Action::DeleteVersion, Subject::Secret(from));
                let deleting = Call::begin(self, deleter, action, subject, deadline).await?;
                deleting.require(Right::Delete, None).await?;
                Some(deleting)
            }
        };
        let mut writing = Call::begin(self, writer, Action::Put, Subject::Secret(to), deadline).await?;
        writing.require(Right::Put, None).await?;
        writing.require(Right::Activate, None).await?;
        self.wait_briefly_for_version(FETCH, deadline).await?;
        let place = writing.keyring.name_key(to);
        let store = self.current_store_settings(&writing, &to.store_path()).await?;
        if store.check_and_set_required {
            let required = OperationError::CheckAndSetRequired;
            return Err(writing.audit_failure(place, required).await);
        }
        let _turn = self.changes.lock_name_key(&place, deadline).await?;
        // Any active version will do, because the command names it.
        let any = |_, _| Ok(());
        let source_place = reading.keyring.name_key(from);
        let present = self.read_active_value(&reading, from, source_place, any).await?;
        self.check_size(&present.value)?;
        // A read limit is no obstacle: the transfer spends one of the source's reads.
        if let Err(error) = present.check_limits(store.lifetime_ms.is_some(), true) {
            return Err(writing.audit_failure(place, error).await);
        }
        reading.detail = Some(format!("to {}", audit_name(to)));
        if let Some(deleting) = &mut deleting {
            deleting.detail.clone_from(&reading.detail);
        }
        writing.detail = Some(format!("from {}", audit_name(from)));
        writing.based_on = Some(Precondition::Unchanged {
            secret: present.secret,
            revision: present.revision,
        });
        let terms = PutOptions {
            store: Some(store),
            about: hooks.about,
            on_creation: hooks.on_creation,
            before: source_steps(&reading, deleting.as_ref(), from, present.version),
            ..PutOptions::default()
        };
        let rules = WriteRules::activating(Some(WriteRules::KEEP_VERSIONS)).following(CasCondition::Anything);
        match self
            .try_put(&writing, to, place, &present.value, &rules, &terms)
            .await?
        {
            Ok(stored) => {
                let written = self.read_after_write(&writing, to, stored).await;
                let time_ms = self.cluster.view().time_ms();
                self.record_read(reader, present.secret, present.version, time_ms);
                written
            }
            Err(refusal) => Err(refusal.into()),
        }
    }
}

/// The steps that read the source and, for a move, delete its version.
fn source_steps(
    reading: &Call<'_>,
    deleting: Option<&Call<'_>>,
    from: &FullName,
    version: Version,
) -> Vec<Step> {
    let at = by_name_key(reading.keyring.name_key(from));
    let mut steps = vec![reading.step(Operation::Disclose {
        at,
        which: VersionRef::Number(version),
        unless_active_is: None,
    })];
    steps.extend(deleting.map(|deleting| {
        deleting.step(Operation::ChangeKnownVersions {
            at,
            versions: vec![version],
            change: USER_DELETION,
        })
    }));
    steps
}
