//! The text form of an audit entry's ID, which is also the cursor of listings.

use conclave_cluster::model::AuditKey;

/// Formats an entry's key as `index-position-step`.
pub fn format_entry_id(key: &AuditKey) -> String {
    format!("{}-{}-{}", key.index, key.position, key.step)
}

/// Parses an entry ID.
pub fn parse_entry_id(text: &str) -> Option<AuditKey> {
    let mut parts = text.split('-');
    let key = AuditKey {
        index: parts.next()?.parse().ok()?,
        position: parts.next()?.parse().ok()?,
        step: parts.next()?.parse().ok()?,
    };
    parts.next().is_none().then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cursors_round_trip(index: u64, position: u32, step: u16) {
            let key = AuditKey { index, position, step };
            prop_assert_eq!(parse_entry_id(&format_entry_id(&key)), Some(key));
        }

        #[test]
        fn garbage_is_rejected_as_a_cursor(text in "[^0-9]*") {
            prop_assert_eq!(parse_entry_id(&text), None);
        }
    }
}
