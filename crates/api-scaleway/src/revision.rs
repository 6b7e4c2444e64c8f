//! Parses the revision in a request's path.

use super::argument::{ArgumentError, Reason};
use conclave_cluster::{command::Which, model::Version};

const ARGUMENT: &str = "revision";

/// Parses `latest`, `latest_enabled` or a version number.
pub(super) fn read(text: &str) -> Result<Which, ArgumentError> {
    const FORMS: &str = "`latest`, `latest_enabled` or an integer from 1 to 4294967295";
    match text {
        "latest" => return Ok(Which::Highest),
        "latest_enabled" => return Ok(Which::LatestEnabled),
        _ => {}
    }
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        let hint = match text.to_ascii_lowercase().as_str() {
            "latest" | "latest_enabled" => ", in lower case",
            _ => "",
        };
        return Err(Reason::Format.of(ARGUMENT, format!("must be {FORMS}{hint}")));
    }
    let number = text.parse().ok().and_then(Version::new);
    number
        .map(Which::Number)
        .ok_or_else(|| Reason::Constraint.of(ARGUMENT, format!("is out of range; must be {FORMS}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_a_number_or_one_of_two_words() {
        let number = |number| Which::Number(Version::new(number).expect("0 is not a revision"));
        for (text, which) in [
            ("latest", Which::Highest),
            ("latest_enabled", Which::LatestEnabled),
            ("1", number(1)),
            ("4294967295", number(u32::MAX)),
        ] {
            assert_eq!(read(text), Ok(which), "{text}");
        }
    }

    #[test]
    fn an_invalid_revision_is_rejected_with_the_valid_forms() {
        for (text, reason) in [
            ("0", Reason::Constraint),
            ("-1", Reason::Constraint),
            ("4294967296", Reason::Constraint),
            ("99999999999999999999999", Reason::Constraint),
            ("LATEST", Reason::Format),
            ("Latest_Enabled", Reason::Format),
            ("", Reason::Format),
            ("-", Reason::Format),
            ("+1", Reason::Format),
            ("1.0", Reason::Format),
            ("1 ", Reason::Format),
            ("\u{661}", Reason::Format),
            ("newest", Reason::Format),
        ] {
            let refused = read(text).expect_err(text);
            assert_eq!((refused.argument, refused.reason), (ARGUMENT, reason), "{text}");
            assert!(refused.help.contains("`latest`"));
        }
        assert!(read("LATEST").is_err_and(|refused| refused.help.ends_with("in lower case")));
    }
}
