//! Search filters (RFC 4515).

use bytes::BytesMut;
use ldap3::asn1::{ASNTag, write::encode_into};

/// `ldap3` parses and encodes filters recursively.
const DEPTH_MAX: usize = 32;

/// An encoded filter.
pub(crate) struct Filter(BytesMut);

impl Filter {
    /// Returns `None` if the text is not a filter, or is nested too deeply.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.bytes().try_fold(0_usize, |depth, byte| match byte {
            b'(' => (depth < DEPTH_MAX).then_some(depth + 1),
            b')' => depth.checked_sub(1),
            _ => Some(depth),
        })?;
        let mut bytes = BytesMut::new();
        encode_into(
            &mut bytes,
            ldap3::parse_filter(text.trim()).ok()?.into_structure(),
        )
        .ok()?;
        Some(Self(bytes))
    }

    /// The filter that every entry matches.
    pub(crate) fn any() -> Self {
        Self(BytesMut::from(&b"\x87\x0bobjectClass"[..]))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nesting_is_limited() {
        let nested = |depth| format!("{}(a=b){}", "(!".repeat(depth), ")".repeat(depth));
        assert!(Filter::parse(&nested(DEPTH_MAX - 1)).is_some());
        assert!(Filter::parse(&nested(DEPTH_MAX)).is_none());
        assert_eq!(Filter::parse("(objectClass=*)").unwrap().0, Filter::any().0);
    }
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use conclave_fuzz::explore;

    #[test]
    fn ldap_filters() {
        explore!(
            "ldap_filters",
            [
                "(&(a=b*c*)(!(d>=\\2a)))",
                "(member:dn:1.2.840.113556.1.4.1941:=cn=a)"
            ],
            |input: &[u8]| {
                let text = String::from_utf8_lossy(input);
                let _ = Filter::parse(&text);
                // An escaped value always gives an equality filter.
                let filter = Filter::parse(&format!("(a={})", ldap3::ldap_escape(&*text))).unwrap();
                assert!(filter.0[0] == 0xa3 && filter.0.ends_with(text.as_bytes()));
            }
        );
    }
}
