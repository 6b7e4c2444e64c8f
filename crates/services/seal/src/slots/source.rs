//! The [`SealSource`] of a node: its key file, its other configured keys, and whether it expects unseal keys.

use crate::{
    ConfiguredSlot, KeyFiles, SealProvider, SealSource, SealedReason, ShamirSealSource, SlotKind,
    shares::parameters_from_id,
};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// The keys in a node's `[seal]` section.
pub struct NodeSealSource {
    key_files: Arc<KeyFiles>,
    settings: RwLock<SourceSettings>,
}

struct SourceSettings {
    expects_shares: bool,
    /// The keys other than the key file.
    external: Vec<ConfiguredSlot>,
}

impl NodeSealSource {
    /// `external` has the keys other than the key file.
    pub fn new(key_files: Arc<KeyFiles>, expects_shares: bool, external: Vec<ConfiguredSlot>) -> Self {
        Self {
            key_files,
            settings: RwLock::new(SourceSettings {
                expects_shares,
                external,
            }),
        }
    }

    /// Replaces the settings after a reload.
    pub fn configure(&self, expects_shares: bool, external: Vec<ConfiguredSlot>) {
        *self.settings.write().unwrap_or_else(PoisonError::into_inner) = SourceSettings {
            expects_shares,
            external,
        };
    }

    fn settings(&self) -> RwLockReadGuard<'_, SourceSettings> {
        self.settings.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SealSource for NodeSealSource {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        if self.awaits_init() {
            return Err(SealedReason::NotInitialised);
        }
        self.key_files.configured()
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        if self.is_held_by_people() || self.awaits_init() && parameters_from_id(id).is_some() {
            return ShamirSealSource.with_id(id);
        }
        self.key_files.with_id(id)
    }

    fn is_held_by_people(&self) -> bool {
        let settings = self.settings();
        settings.expects_shares && settings.external.is_empty() && !self.key_files.is_configured()
    }

    fn awaits_init(&self) -> bool {
        let settings = self.settings();
        settings.expects_shares || !settings.external.is_empty()
    }

    fn slots(&self) -> Vec<ConfiguredSlot> {
        let file = self.key_files.is_configured().then(|| ConfiguredSlot {
            name: SlotKind::File.as_str().to_owned(),
            kind: SlotKind::File,
            provider: self.key_files.configured().map_err(|reason| reason.to_string()),
        });
        let external = self.settings().external.clone();
        file.into_iter().chain(external).collect()
    }
}
