//! Parses duration fields.

use super::Fields;
use crate::{errors::VaultError, times};
use conclave_types::object;
use std::time::Duration;

impl Fields {
    /// Returns whether the duration is negative, and its magnitude. `null` counts as missing.
    pub fn duration(&self, name: &'static str) -> Result<Option<(bool, Duration)>, VaultError> {
        let text = match self.raw_json(name) {
            None | Some("null") => return Ok(None),
            Some(text) => text,
        };
        let duration_text = object::decode_json_string(text);
        let duration_text = duration_text
            .as_ref()
            .map_or(text, |duration_text| duration_text.as_str());
        times::parse_duration(duration_text).map(Some).ok_or_else(|| {
            VaultError::field(
                name,
                "it must be a duration like 90s, 12h or 30d, or a number of seconds",
            )
        })
    }

    /// Parses a TTL, which must not be negative. A missing one is zero.
    pub fn lifetime(&self, name: &'static str) -> Result<Duration, VaultError> {
        match self.duration(name)? {
            None => Ok(Duration::ZERO),
            Some((true, _)) => Err(VaultError::field(name, format!("{name} must be positive"))),
            // The range of Go's `time.Duration`.
            Some((false, lifetime)) if i64::try_from(lifetime.as_nanos()).is_err() => {
                Err(VaultError::field(name, "it is longer than 292 years"))
            }
            Some((false, lifetime)) => Ok(lifetime),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{fields, invalid_field},
        *,
    };

    #[test]
    fn an_invalid_duration_is_not_treated_as_missing() {
        let read = |text: &str| fields(&format!("{{\"d\":{text}}}")).duration("d");
        assert_eq!(read("null").unwrap(), None);
        for (text, seconds) in [("90", 90), ("\"90s\"", 90), ("\"\"", 0), ("0", 0)] {
            assert_eq!(
                read(text).unwrap(),
                Some((false, Duration::from_secs(seconds))),
                "{text}"
            );
        }
        for text in ["1e999", "1.5", "[]", "true", "\"soon\""] {
            assert_eq!(invalid_field(read(text).unwrap_err()), "d", "{text}");
        }
    }

    #[test]
    fn lifetimes_are_positive_and_bounded() {
        let read = |text: &str| fields(&format!("{{\"ttl\":{text}}}")).lifetime("ttl");
        for (text, seconds) in [
            ("null", 0),
            ("\"\"", 0),
            ("\"1h\"", 3_600),
            ("90", 90),
            ("\"30d\"", 2_592_000),
        ] {
            assert_eq!(read(text).unwrap(), Duration::from_secs(seconds), "{text}");
        }
        for text in ["-1", "\"-1h\"", "\"9999999h\"", "\"long\"", "{}", "99999999999"] {
            assert_eq!(invalid_field(read(text).unwrap_err()), "ttl", "{text}");
        }
    }
}
