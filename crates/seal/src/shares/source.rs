//! Where a node finds a seal key that people hold: nowhere, until they enter their shares.

use super::dealt::sharing_of;
use crate::{SealProvider, SealSource, SealedReason};
use std::sync::Arc;

/// The source of a node that only shares open.
pub struct HeldByPeople;

impl SealSource for HeldByPeople {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        Err(SealedReason::NotInitialised)
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        let another = || SealedReason::WrongSealKey {
            needed: id.to_owned(),
            configured: "held in shares".to_owned(),
        };
        Err(sharing_of(id).map_or_else(another, SealedReason::AwaitsShares))
    }

    fn is_held_by_people(&self) -> bool {
        true
    }
}
