//! A request's path as the audit log records it: without credentials, and of bounded length.

use conclave_audit::redact_tokens;

/// Paths whose remainder is dropped. Cubbyhole names are private, and old clients append a token to the others.
const TRUNCATED_AFTER: [&str; 14] = [
    "cubbyhole",
    "auth/token/lookup",
    "auth/token/lookup-accessor",
    "auth/token/lookup-self",
    "auth/token/renew",
    "auth/token/renew-accessor",
    "auth/token/renew-self",
    "auth/token/revoke",
    "auth/token/revoke-accessor",
    "auth/token/revoke-orphan",
    "auth/token/revoke-self",
    "sys/wrapping/lookup",
    "sys/wrapping/rewrap",
    "sys/wrapping/unwrap",
];
const PATH_BYTES_MAX: usize = 1_024;

/// The path to record. Anything that is shaped like a token is replaced, wherever it appears.
pub fn redact(path: &str) -> String {
    let is_parent = |parent: &&str| {
        path.strip_prefix(*parent)
            .is_some_and(|rest| rest.starts_with('/'))
    };
    let redacted_path = redact_tokens(TRUNCATED_AFTER.into_iter().find(is_parent).unwrap_or(path));
    let mut offsets = (0..=redacted_path.len().min(PATH_BYTES_MAX)).rev();
    let end = offsets.find(|end| redacted_path.is_char_boundary(*end));
    redacted_path[..end.unwrap_or_default()].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_audit::REDACTED;

    #[test]
    fn private_remainders_are_dropped() {
        for (path, expected) in [
            ("auth/token/lookup/s.abc", "auth/token/lookup"),
            ("auth/token/renew-self/root", "auth/token/renew-self"),
            ("cubbyhole/for-you", "cubbyhole"),
            ("sys/wrapping/unwrap/w.abc/d", "sys/wrapping/unwrap"),
        ] {
            assert_eq!(redact(path), expected);
        }
    }

    #[test]
    fn tokens_are_replaced_wherever_they_appear() {
        let random = "Ab3dEf6hIj9lMn2pQr5tUv8x";
        for prefix in ["s.", "w.", "hvs.CAES_-", "tskey-api-k1-"] {
            for (before, after) in [("", ""), ("auth/token/renew-self", ""), ("sys/é/", ".ns1/more")] {
                let path = format!("{before}{prefix}{random}{after}");
                assert_eq!(redact(&path), format!("{before}{REDACTED}{after}"));
            }
        }
    }

    #[test]
    fn ordinary_names_stay() {
        for path in [
            "secret/data/s.abc",
            "cubbyholes/a",
            "auth/token/lookup-self",
            "auth/token/roles/lookup",
            "secret/data/users.5f2b9c0e7d1a4b3c8e6f0a1d",
            "secret/data/tskey-for-ci",
        ] {
            assert_eq!(redact(path), path);
        }
    }

    #[test]
    fn long_paths_are_cut_between_characters() {
        assert_eq!(redact(&"ü".repeat(5_000)).len(), 1_024);
        assert_eq!(redact(&format!("a{}", "ü".repeat(5_000))).len(), 1_023);
    }
}
