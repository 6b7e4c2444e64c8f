//! Storing one value: sealed for the secret that lies there, and again where another one does.

use crate::operations::{
    AboutSecret, Follows, OperationError, Operations, PutVersion, Rules, SecretFacts, StoreSettings,
    VersionFacts, Written,
    call::{Applied, Call, at, unexpected_answer},
    store_settings::Obeyed,
};
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::{Create, Done, Operation, Outcome, Precondition, Put, Refusal, Step, VersionChange},
    model::{Action, EndAction, Sealed, SecretId, SecretSettings, Version},
};
use conclave_types::{name::FullName, plaintext::Plaintext, random::random_bytes};

const LOG_TARGET: &str = "conclave::operations::write::storing";

/// How often a put is sealed again because another secret came to lie at its place meanwhile.
const TRIES: usize = 8;

/// What holds for one put beside its rules.
#[derive(Default)]
pub(super) struct Terms<'a> {
    pub(super) preconditions: Vec<Precondition>,
    /// What the store sets for its secrets.
    pub(super) store: StoreSettings,
    /// What is said of the version.
    pub(super) metadata: Option<&'a VersionMetadata>,
    /// Looks at what is said of the secret, and may change it.
    pub(super) about: Option<&'a AboutSecret<'a>>,
    /// Sets the metadata of a secret that the put creates.
    pub(super) on_creation: Option<&'a AboutSecret<'a>>,
    /// What is done before, in the same command.
    pub(super) before: Vec<Step>,
}

/// What a write looked at of the secret that lies there: it is done only while that is so.
struct LookedAt {
    revision: u64,
    /// The version with the highest number.
    previous: Option<Version>,
    /// What is said of the secret, where that changes.
    metadata: Option<Sealed>,
}

/// What a put came to.
pub(super) struct Stored {
    secret: SecretId,
    pub(super) put: PutVersion,
    applied: Applied,
}

impl Operations {
    /// Seals for the secret that lies at the place, or for a new one, and again when it turns out
    /// that another lies there. The local state may be behind; the machine decides. [`Refusal::Changed`] where others were
    /// faster again and again.
    pub(super) async fn try_put(
        &self,
        call: &Call<'_>,
        name: &FullName,
        value: &Plaintext,
        rules: &Rules,
        terms: &Terms<'_>,
    ) -> Result<Result<Stored, Refusal>, OperationError> {
        let place = call.keyring.place(name);
        let lies_there = || -> Result<_, OperationError> {
            Ok(self.cluster.view().place(&place)?.and_then(|place| place.secret))
        };
        let mut present = lies_there()?;
        for _ in 0..TRIES {
            if present.is_none()
                && let Err(error) = name.check_new()
            {
                // This node may not know the secret yet, and what has such a name keeps it.
                self.cluster.read_barrier(call.deadline).await?;
                present = lies_there()?;
                if present.is_none() {
                    return Err(OperationError::Invalid(error.to_string()));
                }
            }
            let (store, store_unchanged) = match rules.obeys_store {
                true => (Some(terms.store), None),
                false => self.opted_in_settings(call, &name.store_path()).await?,
            };
            if store.is_some_and(|store| store.check_and_set_required) && rules.follows == Follows::Anything {
                return Err(call
                    .record_failure(place, OperationError::CheckAndSetRequired)
                    .await);
            }
            let obeyed = match (present, &store) {
                (None, _) => Obeyed::default(),
                (Some(secret), None) => self.kept_by_now(call, name, secret).await?,
                (Some(secret), Some(store)) => {
                    let mut obeyed = self.obeyed(call, secret, rules, store).await?;
                    if !rules.obeys_store && store.keep_versions.is_none() {
                        // setec has no default retention, and must not lift that of the API that created the secret.
                        obeyed.settings = self.kept_by_now(call, name, secret).await?.settings;
                    }
                    obeyed
                }
            };
            let store = store.unwrap_or_default();
            let secret = present.unwrap_or_else(|| SecretId(random_bytes()));
            let looked_at = match self.look_before(call, present, secret, rules, terms).await {
                Ok(looked_at) => looked_at,
                Err(error) => return Err(call.record_failure(place, error).await),
            };
            let create = present.is_none().then(|| Create {
                name: call.keyring.seal_name(secret, name),
                metadata: looked_at.as_ref().and_then(|new| new.metadata.clone()),
                settings: SecretSettings {
                    keep_versions: store.keep_versions.or(rules.keep_versions),
                    ..SecretSettings::default()
                },
            });
            let looked_at = looked_at.filter(|_| present.is_some());
            if let (Some(looked_at), Some((_, revision))) = (&looked_at, &obeyed.settings)
                && looked_at.revision != *revision
            {
                // They are of two states.
                continue;
            }
            let (settings, mut revision) = obeyed.settings.unzip();
            let told = looked_at
                .as_ref()
                .and_then(|looked_at| looked_at.metadata.clone());
            let limits = Limits::new(rules, &store, present.map(|_| obeyed.lifetime_ms));
            let metadata = terms
                .metadata
                .map(|metadata| metadata.seal(&call.keyring, secret));
            let (sealed, digest) = call.keyring.seal_value(secret, value);
            let mut put = call.step(Operation::Put(Put {
                place,
                secret,
                create,
                number: rules.number,
                activation: rules.activation,
                same_value: rules.same_value,
                check_and_set: None,
                value: sealed,
                digest,
                metadata: metadata.transpose()?,
                lifetime_ms: limits.lifetime_ms,
                disclosures: rules.disclosures,
                on_end: limits.on_end,
            }));
            put.preconditions.clone_from(&terms.preconditions);
            put.preconditions.extend(store_unchanged);
            // Mostly the put alone, and a step is large.
            let mut steps = Vec::with_capacity(terms.before.len() + 1);
            steps.extend_from_slice(&terms.before);
            if let Some(looked_at) = &looked_at {
                revision = Some(looked_at.revision);
                if settings.is_none() && told.is_none() {
                    let revision = looked_at.revision;
                    put.preconditions
                        .push(Precondition::Unchanged { secret, revision });
                }
            }
            if let Some(revision) = revision.filter(|_| settings.is_some() || told.is_some()) {
                // Before the put: that destroys what is not kept.
                let mut configuring = call.step_as(
                    Action::Configure,
                    Operation::Configure {
                        at: at(place),
                        metadata: told,
                        settings,
                    },
                );
                configuring.preconditions = vec![Precondition::Unchanged { secret, revision }];
                steps.push(configuring);
            }
            let position = steps.len();
            steps.push(put);
            let previous = looked_at.and_then(|looked_at| looked_at.previous);
            if let Some(version) = previous.filter(|_| rules.disable_previous) {
                // Behind the put, which may be made of it. One that is not enabled any more stays as it is.
                let disabling = Operation::ChangeKnownVersions {
                    at: at(place),
                    versions: vec![version],
                    change: VersionChange::Disable,
                };
                steps.push(call.step_as(Action::Configure, disabling));
            }
            let answer = call.propose_steps(steps).await?;
            let applied = Applied::from(&answer);
            let refusal = match answer.outcome {
                Outcome::Done(answers) => match answers.into_iter().nth(position) {
                    Some(Done::Version {
                        version,
                        stored,
                        active,
                        secret,
                    }) => {
                        let put = PutVersion {
                            version,
                            stored,
                            active,
                        };
                        return Ok(Ok(Stored { secret, put, applied }));
                    }
                    _ => return Err(unexpected_answer()),
                },
                // Without a secret there is nothing to configure.
                Outcome::Refused {
                    step,
                    refusal: Refusal::NotFound,
                } if usize::from(step) != position => Refusal::Changed,
                Outcome::Refused { refusal, .. } => refusal,
            };
            match refusal {
                Refusal::OtherSecret { secret } => present = Some(secret),
                Refusal::NotFound if present.is_some() => present = None,
                Refusal::Changed => {
                    self.cluster.read_barrier(call.deadline).await?;
                    present = lies_there()?;
                }
                refusal => return Ok(Err(refusal)),
            }
        }
        Ok(Err(Refusal::Changed))
    }

    /// Looks at what the write is to change beside its version, as this node has it: of the secret that lies there, or of a
    /// new one.
    async fn look_before(
        &self,
        call: &Call<'_>,
        present: Option<SecretId>,
        secret: SecretId,
        rules: &Rules,
        terms: &Terms<'_>,
    ) -> Result<Option<LookedAt>, OperationError> {
        let on_creation = terms.on_creation.filter(|_| present.is_none());
        let has_hooks = on_creation.is_some() || terms.about.is_some();
        if !rules.disable_previous && !has_hooks {
            return Ok(None);
        }
        let view = self.cluster.view();
        let index = view.applied_index().unwrap_or(0);
        let record = match present {
            Some(present) => view.secret(&present)?,
            None => None,
        };
        let metadata = match has_hooks {
            false => None,
            true => {
                let sealed = record.as_ref().and_then(|record| record.metadata.as_ref());
                let before = call.open_metadata(secret, sealed, index).await??;
                let mut then = before.clone();
                for hook in on_creation.into_iter().chain(terms.about) {
                    hook(&mut then)?;
                }
                match then == before {
                    true => None,
                    false => Some(then.seal(&call.keyring, secret)?),
                }
            }
        };
        Ok(Some(LookedAt {
            revision: record.as_ref().map_or(0, |record| record.revision),
            previous: record.and_then(|record| record.used.highest()),
            metadata,
        }))
    }

    /// What a write to a secret has to obey. Nothing, where it is gone: then the write is refused, and tried again.
    async fn obeyed(
        &self,
        call: &Call<'_>,
        secret: SecretId,
        rules: &Rules,
        store: &StoreSettings,
    ) -> Result<Obeyed, OperationError> {
        if self.cluster.view().secret(&secret)?.is_none() {
            // This node is behind.
            self.cluster.read_barrier(call.deadline).await?;
        }
        let view = self.cluster.view();
        let Some(record) = view.secret(&secret)? else {
            return Ok(Obeyed::default());
        };
        let index = view.applied_index().unwrap_or(0);
        let metadata = call
            .open_metadata(secret, record.metadata.as_ref(), index)
            .await?;
        Ok(match metadata {
            Ok(metadata) => Obeyed::new(store, rules, &record, &metadata),
            // What a caller said of it is not known here: then it stays as it is, if the store keeps no more.
            Err(_) => Obeyed {
                settings: Obeyed::raising(store.keep_versions, &record).settings,
                ..Obeyed::new(store, rules, &record, &SecretMetadata::default())
            },
        })
    }

    /// What a write has to do that obeys no store, lest it destroys what is kept by now: the secret's number may be from
    /// before somebody raised it, or took it back.
    async fn kept_by_now(
        &self,
        call: &Call<'_>,
        name: &FullName,
        secret: SecretId,
    ) -> Result<Obeyed, OperationError> {
        let keeps_by_number = || -> Result<_, OperationError> {
            let secret = self.cluster.view().secret_description(&secret)?;
            Ok(secret.map(|secret| secret.settings.keep_versions.is_some()))
        };
        let mut is_limited = keeps_by_number()?;
        if is_limited.is_none() {
            // This node is behind.
            self.cluster.read_barrier(call.deadline).await?;
            is_limited = keeps_by_number()?;
        }
        if is_limited != Some(true) {
            return Ok(Obeyed::default());
        }
        let store = self.obeyed_settings(call, &name.store_path()).await?;
        // Only now it is the present one.
        let view = self.cluster.view();
        let Some(record) = view.secret(&secret)? else {
            return Ok(Obeyed::default());
        };
        let index = view.applied_index().unwrap_or(0);
        let metadata = call.open_metadata(secret, record.metadata.as_ref(), index).await;
        let kept = match metadata {
            Ok(Ok(metadata)) => store.keep(metadata.keep_versions).or(Some(Rules::KEEP_VERSIONS)),
            // No reason to refuse a write that says nothing of it.
            Ok(Err(_)) | Err(_) => store.keep_versions,
        };
        Ok(Obeyed::raising(kept, &record))
    }

    /// What is said of a version that was just stored, and of its secret. Whatever is wrong with that: it is stored, and
    /// nobody is to think otherwise.
    pub(super) async fn written(
        &self,
        call: &Call<'_>,
        name: &FullName,
        stored: Stored,
    ) -> Result<Written, OperationError> {
        let Stored { secret, put, applied } = stored;
        let waited = call.wait_applied(applied.index).await;
        waited.map_err(|_| OperationError::OutcomeUnknown)?;
        let view = self.cluster.view();
        let version = match view.version(&secret, put.version)? {
            None => VersionFacts::gone(put.version, applied.time_ms),
            Some(version) => {
                let version = version.view(put.version, applied.time_ms);
                let facts = call.version_facts(name, secret, &version, applied).await;
                facts.unwrap_or_else(|error| {
                    tracing::warn!(target: LOG_TARGET, %secret, %error, "a write is answered without what is said of its version");
                    VersionFacts::new(&version, VersionMetadata::default(), applied.time_ms)
                })
            }
        };
        let facts = match view.secret(&secret)? {
            None => SecretFacts::gone(name, secret, Some(put.version), applied.time_ms),
            Some(record) => {
                let sealed = record.metadata.as_ref();
                let metadata = call.shown_metadata(name, secret, sealed, applied.index).await;
                let metadata = metadata.unwrap_or_else(|error| {
                    tracing::warn!(target: LOG_TARGET, %secret, %error, "a write is answered without what is said of its secret");
                    SecretMetadata::default()
                });
                SecretFacts::new(name, &record.view(secret, Vec::new()), metadata)
            }
        };
        Ok(Written {
            version,
            secret: facts,
            stored: put.stored,
        })
    }
}

/// Limits of a new version; `None`: the secret's own.
struct Limits {
    lifetime_ms: Option<u64>,
    on_end: Option<EndAction>,
}

impl Limits {
    /// Of a version in a secret that is there and has to live so long (`Some`), or in a new one. What its store sets ends
    /// in a deletion, unless the write says otherwise.
    fn new(rules: &Rules, store: &StoreSettings, present: Option<Option<u64>>) -> Self {
        let by_store_ms = match rules.lifetime_ms {
            Some(_) => store.lifetime_ms,
            None => present.unwrap_or(store.lifetime_ms),
        };
        let is_by_store = by_store_ms.is_some_and(|ms| rules.lifetime_ms.is_none_or(|own_ms| ms < own_ms));
        Self {
            lifetime_ms: by_store_ms.into_iter().chain(rules.lifetime_ms).min(),
            on_end: rules.on_end.or(is_by_store.then_some(EndAction::Delete)),
        }
    }
}
