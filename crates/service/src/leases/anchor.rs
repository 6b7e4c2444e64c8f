//! What other leases hang on and nobody holds: so all of them end with one.

use super::Kept;
use serde::{Deserialize, Serialize};

/// The content of such a lease: it says nothing.
#[derive(Serialize, Deserialize)]
pub struct Anchor {}

impl Kept for Anchor {
    const KIND: &'static str = "anchor";
}
