//! Parses the revision in a request's path.

use super::argument::{ArgumentError, Reason};
use conclave_cluster::{command::VersionRef, model::Version};

const ARGUMENT: &str = "revision";

/// Parses `latest`, `latest_enabled` or a version number.
pub(super) fn parse(text: &str) -> Result<VersionRef, ArgumentError> {
    const FORMS: &str = "`latest`, `latest_enabled` or an integer from 1 to 4294967295";
    match text {
        "latest" => return Ok(VersionRef::Highest),
        "latest_enabled" => return Ok(VersionRef::LatestEnabled),
        _ => {}
    }
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        let hint = match text.to_ascii_lowercase().as_str() {
            "latest" | "latest_enabled" => ", in lower case",
            _ => "",
        };
        return Err(Reason::Format.error(ARGUMENT, format!("must be {FORMS}{hint}")));
    }
    let number = text.parse().ok().and_then(Version::new);
    number
        .map(VersionRef::Number)
        .ok_or_else(|| Reason::Constraint.error(ARGUMENT, format!("is out of range; must be {FORMS}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_a_number_or_one_of_two_words() {
        let number = |number| VersionRef::Number(Version::new(number).expect("0 is not a revision"));
        for (text, which) in [
            ("latest", VersionRef::Highest),
            ("latest_enabled", VersionRef::LatestEnabled),
            ("1", number(1)),
            ("4294967295", number(u32::MAX)),
        ] {
            assert_eq!(parse(text), Ok(which), "{text}");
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
            let refused = parse(text).expect_err(text);
            assert_eq!((refused.argument, refused.reason), (ARGUMENT, reason), "{text}");
            assert!(refused.help.contains("`latest`"));
        }
        assert!(parse("LATEST").is_err_and(|refused| refused.help.ends_with("in lower case")));
    }
}
