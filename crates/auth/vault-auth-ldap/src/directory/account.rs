//! An entry's immutable ID and its address. A name can pass to another person, and a person can be renamed.

use crate::protocol::Entry;
use conclave_types::name::is_invisible;
use conclave_vault::logins::ProviderAccount;

const OBJECT_GUID: &str = "objectGUID";
const ENTRY_UUID: &str = "entryUUID";
const MAIL: &str = "mail";
/// A directory ignores those that it does not know (RFC 4511, section 4.5.1.8).
pub(super) const ATTRIBUTES: &[&str] = &[OBJECT_GUID, ENTRY_UUID, MAIL];
const TEXT_BYTES_MAX: usize = 254;

pub(super) fn of(entry: &Entry) -> ProviderAccount {
    let guid = entry.values(OBJECT_GUID).next().and_then(format_guid);
    ProviderAccount {
        id: guid.or_else(|| text(entry, ENTRY_UUID)),
        verified_email: None,
    }
}

/// The address is not verified, because many directories let people edit their own.
pub(super) fn mail(entry: &Entry) -> Option<String> {
    text(entry, MAIL).filter(|mail| mail.contains('@'))
}

fn text(entry: &Entry, attribute: &str) -> Option<String> {
    let text = entry.texts(attribute).next()?;
    ((1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(is_invisible))
        .then(|| text.to_ascii_lowercase())
}

/// A GUID as Active Directory's tools print it. Its first three fields are little-endian.
fn format_guid(bytes: &[u8]) -> Option<String> {
    let mut bytes: [u8; 16] = bytes.try_into().ok()?;
    for field in [0..4, 4..6, 6..8] {
        bytes[field].reverse();
    }
    let digits = format!("{:032x}", u128::from_be_bytes(bytes));
    Some(
        [0..8, 8..12, 12..16, 16..20, 20..32]
            .map(|field| &digits[field])
            .join("-"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guids_have_their_usual_text_form() {
        let bytes: Vec<u8> = (0..16).collect();
        assert_eq!(
            format_guid(&bytes).as_deref(),
            Some("03020100-0504-0706-0809-0a0b0c0d0e0f")
        );
        assert_eq!(format_guid(&bytes[1..]), None);
    }
}
