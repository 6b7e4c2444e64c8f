//! The [`SealSource`] of a node with a Shamir seal.

use super::key_info::parameters_from_id;
use crate::{SealProvider, SealSource, SealedReason};
use std::sync::Arc;

/// A seal source that never returns a key, because operators must submit shares.
pub struct ShamirSealSource;

impl SealSource for ShamirSealSource {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        Err(SealedReason::NotInitialised)
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        let another = || SealedReason::WrongSealKey {
            needed: id.to_owned(),
            configured: "a Shamir seal".to_owned(),
        };
        Err(parameters_from_id(id).map_or_else(another, SealedReason::AwaitsShares))
    }

    fn is_held_by_people(&self) -> bool {
        true
    }
}
