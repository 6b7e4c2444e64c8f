//! Anchors: empty parent leases that let one revocation remove all leases of a namespace, auth mount or
//! AppRole role.

use super::LeaseContent;
use serde::{Deserialize, Serialize};

/// The content of an anchor, which is empty.
#[derive(Serialize, Deserialize)]
pub struct Anchor {}

impl LeaseContent for Anchor {
    const KIND: &'static str = "anchor";
}
