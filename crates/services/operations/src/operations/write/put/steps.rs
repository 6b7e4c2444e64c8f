//! Builds the steps of a put's command from the settings that it read.

use super::{PendingPut, settings::PutSettings};
use crate::operations::{
    OperationError, StoreSettings, WriteRules,
    call::by_name_key,
    write::author::{with_author, write_operation},
};
use conclave_cluster::{
    command::{Create, Operation, Precondition, Put, Step, VersionChange},
    model::{Action, EndAction, SecretSettings},
};

impl PendingPut<'_> {
    /// The steps of the command, and the position of the put among them.
    pub(super) fn steps(&self, settings: PutSettings) -> Result<(Vec<Step>, usize), OperationError> {
        let Self {
            call,
            name_key,
            options,
            ..
        } = *self;
        let mut put_step = self.put_step(&settings)?;
        let PutSettings {
            secret,
            effective,
            snapshot,
            ..
        } = settings;
        // A new secret gets its metadata from the put itself.
        let snapshot = snapshot.filter(|_| self.existing_id.is_some());
        let (new_settings, settings_revision) = effective.settings.unzip();
        // The revision that the secret must still have when the command applies.
        let revision = snapshot
            .as_ref()
            .map(|snapshot| snapshot.revision)
            .or(settings_revision)
            .or(effective.secret_revision.filter(|_| self.is_optimistic));
        let secret_unchanged = revision.map(|revision| Precondition::Unchanged { secret, revision });
        let (new_metadata, previous) =
            snapshot.map_or((None, None), |snapshot| (snapshot.metadata, snapshot.previous));

        // Usually there is only the put, and a step is large.
        let mut steps = Vec::with_capacity(options.before.len() + 1);
        steps.extend_from_slice(&options.before);
        if new_settings.is_none() && new_metadata.is_none() {
            put_step.preconditions.extend(secret_unchanged);
        } else {
            // Configure first, because the put destroys the versions over the limit.
            let configure = Operation::Configure {
                at: by_name_key(name_key),
                metadata: new_metadata,
                settings: new_settings,
            };
            let mut configure_step = call.step_as(Action::Configure, configure);
            configure_step.preconditions.extend(secret_unchanged);
            steps.push(configure_step);
        }
        let put_position = steps.len();
        steps.push(put_step);
        if let Some(version) = previous.filter(|_| self.rules.disable_previous) {
            // Disable after the put, which may be derived from that version. One that is not enabled
            // stays as it is.
            let disable = Operation::ChangeKnownVersions {
                at: by_name_key(name_key),
                versions: vec![version],
                change: VersionChange::Disable,
            };
            steps.push(call.step_as(Action::Configure, disable));
        }
        Ok((steps, put_position))
    }

    /// The step that stores the encrypted value, and creates the secret if it is new.
    fn put_step(&self, settings: &PutSettings) -> Result<Step, OperationError> {
        let Self {
            call,
            rules,
            options,
            existing_id,
            ..
        } = *self;
        let (secret, store) = (settings.secret, &settings.store);
        let create = existing_id.is_none().then(|| Create {
            name: call.keyring.encrypt_name(secret, self.name),
            metadata: settings
                .snapshot
                .as_ref()
                .and_then(|snapshot| snapshot.metadata.clone()),
            settings: SecretSettings {
                keep_versions: store.keep_versions.or(rules.keep_versions),
                ..SecretSettings::default()
            },
        });
        let limits = NewVersionLimits::new(rules, store, existing_id.map(|_| settings.effective.lifetime_ms));
        let operation = write_operation(call.caller, existing_id.is_none());
        let metadata = with_author(
            options.metadata.cloned().unwrap_or_default(),
            call.caller,
            operation,
        );
        let (ciphertext, digest) = call.keyring.encrypt_value(secret, self.value);
        let mut step = call.step(Operation::Put(Put {
            place: self.name_key,
            secret,
            create,
            number: rules.number,
            activation: rules.activation,
            same_value: rules.same_value,
            check_and_set: None,
            value: ciphertext,
            digest,
            metadata: Some(metadata.seal(&call.keyring, secret)?),
            lifetime_ms: limits.lifetime_ms,
            disclosures: rules.disclosures,
            on_end: limits.on_end,
        }));
        step.preconditions.clone_from(&options.preconditions);
        step.preconditions.extend(settings.store_unchanged);
        Ok(step)
    }
}

/// The limits of a new version. `None`: the secret's default.
struct NewVersionLimits {
    lifetime_ms: Option<u64>,
    on_end: Option<EndAction>,
}

impl NewVersionLimits {
    /// `effective_ms` is `None` for a new secret, and otherwise has the store's TTL if that applies. A
    /// version that expires by the store's TTL is soft-deleted, unless the write specifies another action.
    fn new(rules: &WriteRules, store: &StoreSettings, effective_ms: Option<Option<u64>>) -> Self {
        let store_ms = match rules.lifetime_ms {
            Some(_) => store.lifetime_ms,
            None => effective_ms.unwrap_or(store.lifetime_ms),
        };
        let is_by_store =
            store_ms.is_some_and(|ms| rules.lifetime_ms.is_none_or(|requested_ms| ms < requested_ms));
        Self {
            lifetime_ms: store_ms.into_iter().chain(rules.lifetime_ms).min(),
            on_end: rules.on_end.or(is_by_store.then_some(EndAction::Delete)),
        }
    }
}
