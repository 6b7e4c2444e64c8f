//! Anchors: parent leases without a holder. Revoking an anchor revokes all its descendants.

use super::LeaseContent;
use serde::{Deserialize, Serialize};

/// The content of an anchor, which is empty.
#[derive(Serialize, Deserialize)]
pub struct Anchor {}

impl LeaseContent for Anchor {
    const KIND: &'static str = "anchor";
}
