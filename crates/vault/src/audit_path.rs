//! A request's path as the audit log records it: without credentials, and of bounded length.

use conclave_service::leases::TailnetPrefix;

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
/// The length of the random part of a token.
const RANDOM_BYTES: usize = 24;
const PLACEHOLDER: &str = "[redacted]";

/// The path to record. Anything that is shaped like a token is replaced, wherever it appears.
pub(super) fn redact(path: &str) -> String {
    let is_parent = |parent: &&str| {
        path.strip_prefix(*parent)
            .is_some_and(|rest| rest.starts_with('/'))
    };
    let mut rest = TRUNCATED_AFTER.into_iter().find(is_parent).unwrap_or(path);
    let mut recorded = String::with_capacity(rest.len().min(PATH_BYTES_MAX));
    while let Some(character) = rest.chars().next() {
        let starts_word = !recorded.ends_with(char::is_alphanumeric);
        let (length_bytes, text) = match token_length(rest, starts_word) {
            Some(length_bytes) => (length_bytes, PLACEHOLDER),
            None => (character.len_utf8(), &rest[..character.len_utf8()]),
        };
        if recorded.len() + text.len() > PATH_BYTES_MAX {
            break;
        }
        recorded.push_str(text);
        rest = &rest[length_bytes..];
    }
    recorded
}

/// The length of the token that `text` starts with: one of this server, of HashiCorp Vault, or a Tailscale API key.
fn token_length(text: &str, starts_word: bool) -> Option<usize> {
    let starting = |prefix: &&str| text.starts_with(*prefix);
    if let Some(prefix) = ["hvs.", "hvb.", "hvr.", TailnetPrefix::COMMON]
        .into_iter()
        .find(starting)
    {
        let is_in_token = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(*byte, b'-' | b'_');
        let length_bytes = text[prefix.len()..].bytes().take_while(is_in_token).count();
        return (length_bytes >= RANDOM_BYTES).then_some(prefix.len() + length_bytes);
    }
    let prefix = ["s.", "w."].into_iter().find(starting)?;
    let random = text[prefix.len()..].bytes().take_while(u8::is_ascii_alphanumeric);
    // Inside a word, as in `users.5f2b…`, lowercase text is more likely an ID than a token.
    let looks_random = starts_word || random.clone().any(|byte| byte.is_ascii_uppercase());
    (looks_random && random.count() == RANDOM_BYTES).then_some(prefix.len() + RANDOM_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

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
                assert_eq!(redact(&path), format!("{before}{PLACEHOLDER}{after}"));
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
