//! The settings that a KV mount applies to its secrets: version limit, TTL and required check-and-set.
//!
//! Like a secret's own settings they are unencrypted. They are stored on a secret without versions in the
//! system namespace, which no API can name.

use super::{
    Caller, OperationError, Operations, SecretMetadata, WriteRules,
    call::{Call, LogPosition, single_step_result},
    cas_retry::ConflictBackoff,
};
use conclave_audit::Subject;
use conclave_catalog::registry::{HistoryView, RecordChange};
use conclave_cluster::{
    apply::{CHECKED_RETENTION, FETCH},
    command::{Create, Operation, Precondition, SecretRef, StepRejection},
    model::{Action, Ciphertext, NameHmac, NameKey, SecretId, SecretRecord, SecretSettings},
    state::StateView,
};
use conclave_seal::SYSTEM_NAMESPACE;
use conclave_types::{
    grants::{Action as Right, Grants, SecretCoverage},
    name::StorePath,
    random::random_bytes,
};
use serde_json::json;
use std::io;
use tokio::time::Instant;

/// A store's settings. Every write obeys them, except that setec's do so only with [`Self::applies_to_setec`]
/// and that an import copies versions as they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreSettings {
    /// The version limit. A write destroys older versions. If the secret has a limit too, the greater one
    /// applies.
    pub keep_versions: Option<u32>,
    /// Whether every write needs check-and-set, even if the secret does not require it.
    pub check_and_set_required: bool,
    /// The TTL in milliseconds after which a version is soft-deleted. If the secret has one too, the shorter
    /// one applies.
    pub lifetime_ms: Option<u64>,
    /// Whether writes without [`super::WriteRules::obeys_store`] obey these settings too. Opt-in, because setec's clients
    /// cannot send check-and-set and do not expect versions to expire.
    pub applies_to_setec: bool,
}

impl Operations {
    /// Reads a store's settings. Any grant is enough, and it is not audited, because it reveals nothing about
    /// a secret.
    pub async fn store_settings(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
    ) -> Result<StoreSettings, OperationError> {
        let call = Call::begin(self, caller, Action::Info, Subject::Store(store), deadline).await?;
        call.require_any_grant().await?;
        call.read_barrier().await?;
        let (settings, _) = self.local_store_settings(call.keyring.store_name_key(store))?;
        Ok(settings)
    }

    /// Updates a store's settings. `change` gets the current ones, and is called again after a conflict.
    /// Requires `operate`. The settings make later writes destroy values, so a caller who is not an
    /// administrator also needs `put` and `delete` on every secret of the store.
    pub async fn configure_store(
        &self,
        caller: &Caller,
        store: &StorePath,
        change: &(dyn Fn(StoreSettings) -> Result<StoreSettings, OperationError> + Send + Sync),
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = Call::begin(self, caller, Action::Configure, Subject::Store(store), deadline).await?;
        call.require(Right::Operate, None).await?;
        if !may_change_settings(&caller.current_grants(), store) {
            call.refresh_permissions().await?;
            if !may_change_settings(&caller.current_grants(), store) {
                return call.deny(None).await;
            }
        }
        let name_key = settings_name_key(call.keyring.store_name_key(store));
        let mut backoff = ConflictBackoff::default();
        loop {
            self.cluster.read_barrier(deadline).await?;
            let stored_settings = StoredSettings::read(&self.cluster.view(), &name_key)?;
            let settings = change(stored_settings.settings())?;
            if settings.applies_to_setec {
                // A node that predates this state machine version would ignore the option.
                self.wait_briefly_for_version(CHECKED_RETENTION, deadline).await?;
            }
            let (before, after) = (stored_settings.settings().view(store), settings.view(store));
            let record_change = RecordChange::new(
                &store.namespace,
                name_key,
                Some(Some(before)),
                Some(after),
                &|_, _| None,
            );
            let settings = SecretSettings::from(settings);
            let operation = match stored_settings {
                StoredSettings::Nothing => Operation::Create {
                    place: name_key,
                    secret: SecretId(random_bytes()),
                    create: Create {
                        // The name key identifies the record, so it has no name to encrypt.
                        name: Ciphertext::nothing(),
                        metadata: None,
                        settings,
                    },
                },
                StoredSettings::Settings { .. } => Operation::Configure {
                    at: SecretRef::At(name_key),
                    metadata: None,
                    settings: Some(settings),
                },
            };
            let mut step =
                self.store_settings_step(caller, &call.keyring, store, operation, record_change)?;
            if let StoredSettings::Settings { secret, revision, .. } = stored_settings {
                step.preconditions = vec![Precondition::AtRevision { secret, revision }];
            }
            let response = call.propose_steps(vec![step]).await?;
            let applied = LogPosition::from(&response);
            match single_step_result(response.outcome)? {
                // Wait, so that this node's next write obeys the new settings.
                Ok(_) => {
                    return call
                        .wait_applied(applied.index)
                        .await
                        .map_err(|_| OperationError::OutcomeUnknown);
                }
                Err(
                    StepRejection::AlreadyExists
                    | StepRejection::Precondition { .. }
                    | StepRejection::NotFound,
                ) => {}
                Err(rejection) => return Err(rejection.into()),
            }
            backoff.wait(deadline).await?;
        }
    }

    /// Reads a store's settings for a write, after a read barrier. A stale, lower version limit would destroy
    /// values.
    pub(super) async fn current_store_settings(
        &self,
        call: &Call<'_>,
        store: &StorePath,
    ) -> Result<StoreSettings, OperationError> {
        self.cluster.read_barrier(call.deadline).await?;
        let (settings, _) = self.local_store_settings(call.keyring.store_name_key(store))?;
        Ok(settings)
    }

    /// Reads a store's settings from local state, with the precondition that they are unchanged.
    /// `name_key` can be that of any secret in the store.
    pub fn local_store_settings(&self, name_key: NameKey) -> io::Result<(StoreSettings, Precondition)> {
        let name_key = settings_name_key(name_key);
        let stored_settings = StoredSettings::read(&self.cluster.view(), &name_key)?;
        let precondition = match stored_settings {
            StoredSettings::Nothing => Precondition::StillThere {
                place: name_key,
                secret: None,
            },
            StoredSettings::Settings { secret, revision, .. } => Precondition::Unchanged { secret, revision },
        };
        Ok((stored_settings.settings(), precondition))
    }

    /// The settings that a setec write to `name_key` obeys, if the store opted in.
    ///
    /// Without the opt-in this reads only local state, so that a put takes one quorum round trip. The returned
    /// precondition fails the put if that state was stale.
    pub(super) async fn opted_in_settings(
        &self,
        call: &Call<'_>,
        name_key: NameKey,
    ) -> Result<(Option<StoreSettings>, Option<Precondition>), OperationError> {
        let (settings, precondition) = self.local_store_settings(name_key)?;
        if settings.applies_to_setec {
            self.cluster.read_barrier(call.deadline).await?;
            let (settings, _) = self.local_store_settings(name_key)?;
            return Ok((settings.applies_to_setec.then_some(settings), None));
        }
        Ok((
            None,
            (self.cluster.state_machine_version() >= FETCH).then_some(precondition),
        ))
    }
}

/// Whether a caller who has `operate` may change the settings for all secrets of a store.
fn may_change_settings(grants: &Grants, store: &StorePath) -> bool {
    let covers_store = |right| grants.reach(right, store) == SecretCoverage::All;
    grants.allows_every_secret() || (covers_store(Right::Put) && covers_store(Right::Delete))
}

/// The stored settings of a store, if any.
enum StoredSettings {
    Nothing,
    Settings {
        secret: SecretId,
        revision: u64,
        settings: StoreSettings,
    },
}

impl StoredSettings {
    fn read(view: &StateView, name_key: &NameKey) -> io::Result<Self> {
        let Some(secret) = view.secret_at(name_key)? else {
            return Ok(Self::Nothing);
        };
        let record = view.secret(&secret)?;
        Ok(record.map_or(Self::Nothing, |record| Self::Settings {
            secret,
            revision: record.revision,
            settings: (&record.settings).into(),
        }))
    }

    fn settings(&self) -> StoreSettings {
        match self {
            Self::Nothing => StoreSettings::default(),
            Self::Settings { settings, .. } => *settings,
        }
    }
}

/// The name key of a store's settings, from that of the store or of any secret in it.
fn settings_name_key(name_key: NameKey) -> NameKey {
    NameKey {
        namespace: SYSTEM_NAMESPACE,
        store: NameHmac(*b"store settings.."),
        name: name_key.store,
    }
}

impl From<StoreSettings> for SecretSettings {
    fn from(settings: StoreSettings) -> Self {
        Self {
            keep_versions: settings.keep_versions,
            check_and_set_required: settings.check_and_set_required,
            default_lifetime_ms: settings.lifetime_ms,
            // The stored format cannot gain a field, and this one is otherwise unused: the record is never deleted.
            protected: settings.applies_to_setec,
            ..Self::default()
        }
    }
}

impl From<&SecretSettings> for StoreSettings {
    fn from(settings: &SecretSettings) -> Self {
        Self {
            keep_versions: settings.keep_versions,
            check_and_set_required: settings.check_and_set_required,
            lifetime_ms: settings.default_lifetime_ms,
            applies_to_setec: settings.protected,
        }
    }
}

/// The effect of a store's and a secret's settings on one write.
#[derive(Default)]
pub(super) struct EffectiveSettings {
    /// The store's TTL, if it is shorter than the secret's own.
    pub(super) lifetime_ms: Option<u64>,
    /// New settings for the secret, if they must change, and the revision that they are based on.
    pub(super) settings: Option<(SecretSettings, u64)>,
    /// The revision of the secret that was read, if any.
    pub(super) secret_revision: Option<u64>,
}

impl EffectiveSettings {
    /// For a write to an existing secret with this metadata.
    ///
    /// A secret that has versions and no limit stays unlimited until a user sets one. So an API's default
    /// limit never destroys versions that another API stored.
    pub(super) fn new(
        store: &StoreSettings,
        rules: &WriteRules,
        record: &SecretRecord,
        metadata: &SecretMetadata,
    ) -> Self {
        let secret_settings = &record.settings;
        let is_shorter = |ms: &u64| {
            secret_settings
                .default_lifetime_ms
                .is_none_or(|secret_ms| *ms < secret_ms)
        };
        let is_limited = secret_settings.keep_versions.is_some() || record.used.is_empty();
        let default_limit = || rules.keep_versions.filter(|_| is_limited);
        let keep_versions = store.version_limit(metadata.keep_versions).or_else(default_limit);
        let settings = SecretSettings {
            keep_versions,
            ..secret_settings.clone()
        };
        Self {
            lifetime_ms: store.lifetime_ms.filter(is_shorter),
            settings: (settings != *secret_settings).then_some((settings, record.revision)),
            secret_revision: Some(record.revision),
        }
    }

    /// For a write that does not apply the store's settings. It only raises the secret's existing limit to
    /// `limit`.
    pub(super) fn raising_limit(limit: Option<u32>, record: &SecretRecord) -> Self {
        let secret_settings = &record.settings;
        let settings = SecretSettings {
            keep_versions: limit,
            ..secret_settings.clone()
        };
        let is_raised = secret_settings.keep_versions.is_some() && limit > secret_settings.keep_versions;
        Self {
            lifetime_ms: None,
            settings: is_raised.then_some((settings, record.revision)),
            secret_revision: Some(record.revision),
        }
    }
}

impl StoreSettings {
    /// The settings for history, as the mount's `config` route takes them.
    fn view(&self, store: &StorePath) -> HistoryView {
        let lifetime = match self.lifetime_ms.unwrap_or(0) {
            lifetime_ms if lifetime_ms % 1_000 == 0 => format!("{}s", lifetime_ms / 1_000),
            lifetime_ms => format!("{lifetime_ms}ms"),
        };
        let fields = json!({
            "max_versions": self.keep_versions.unwrap_or(0),
            "cas_required": self.check_and_set_required,
            "delete_version_after": lifetime,
            "apply_to_setec": self.applies_to_setec,
        });
        HistoryView::new("settings", "config", "config".to_owned(), fields).in_mount(store.store.as_str())
    }

    /// Whether a rule is set that setec's writes do not obey.
    pub fn exempts_setec(&self) -> bool {
        !self.applies_to_setec && *self != Self::default()
    }

    /// The effective version limit of a secret whose own limit is `secret_limit`: the greater of the two.
    pub(super) fn version_limit(&self, secret_limit: Option<u32>) -> Option<u32> {
        secret_limit.max(self.keep_versions)
    }

    /// The effective TTL of a secret whose own TTL is `secret_ms`: the shorter of the two.
    pub(super) fn lifetime_ms(&self, secret_ms: Option<u64>) -> Option<u64> {
        secret_ms.into_iter().chain(self.lifetime_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::{NumberRanges, Version};

    fn with_version_limit(keep_versions: Option<u32>) -> SecretRecord {
        let mut used = NumberRanges::default();
        used.insert(Version::FIRST);
        SecretRecord {
            place: None,
            name: Ciphertext::nothing(),
            metadata: None,
            settings: SecretSettings {
                keep_versions,
                ..SecretSettings::default()
            },
            made_ms: 0,
            changed_ms: 0,
            active: None,
            used,
            revision: 7,
            sealed_revision: 1,
            deleted: None,
        }
    }

    #[test]
    fn the_configured_version_limit_applies() {
        let rules = WriteRules::activating(Some(10));
        for (own, store, in_force, then) in [
            (None, None, Some(10), Some(10)),
            (None, None, Some(20), Some(10)),
            (None, None, None, None),
            (None, Some(5), None, Some(5)),
            (None, Some(5), Some(10), Some(5)),
            (Some(3), Some(5), Some(3), Some(5)),
            (Some(3), None, Some(10), Some(3)),
        ] {
            let store = StoreSettings {
                keep_versions: store,
                ..StoreSettings::default()
            };
            let metadata = SecretMetadata {
                keep_versions: own,
                ..SecretMetadata::default()
            };
            let obeyed = EffectiveSettings::new(&store, &rules, &with_version_limit(in_force), &metadata);
            let changed = obeyed
                .settings
                .map(|(settings, revision)| (settings.keep_versions, revision));
            assert_eq!(changed, (then != in_force).then_some((then, 7)));
        }
    }

    #[test]
    fn a_write_without_store_settings_only_raises_the_limit() {
        for (in_force, new_limit, then) in [
            (Some(3), Some(10), Some(10)),
            (Some(10), Some(3), None),
            (Some(3), None, None),
            (None, Some(10), None),
        ] {
            let settings =
                EffectiveSettings::raising_limit(new_limit, &with_version_limit(in_force)).settings;
            assert_eq!(settings.and_then(|(settings, _)| settings.keep_versions), then);
        }
    }

    #[test]
    fn a_secret_without_versions_gets_the_default_limit() {
        let mut present = with_version_limit(None);
        present.used = NumberRanges::default();
        let (store, rules) = (StoreSettings::default(), WriteRules::activating(Some(10)));
        let obeyed = EffectiveSettings::new(&store, &rules, &present, &SecretMetadata::default());
        assert_eq!(
            obeyed.settings.and_then(|(settings, _)| settings.keep_versions),
            Some(10)
        );
    }

    #[test]
    fn the_shorter_of_two_ttls_applies() {
        let store = StoreSettings {
            lifetime_ms: Some(5),
            ..StoreSettings::default()
        };
        assert_eq!(store.lifetime_ms(None), Some(5));
        assert_eq!(store.lifetime_ms(Some(9)), Some(5));
        assert_eq!(store.lifetime_ms(Some(3)), Some(3));
        assert_eq!(StoreSettings::default().lifetime_ms(Some(3)), Some(3));
    }
}
