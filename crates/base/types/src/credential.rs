//! The reader of credentials that users supply as text: tokens, API keys, secret IDs and JWTs.
//!
//! They often come from a file (`jwt=@token`), so they may end with a newline or start with a byte-order mark. Neither
//! is part of the credential. Passwords are not read here, because they may contain any character.

/// The bcrypt hash that an import gives a user whose password it does not know. Its digest is all zeros, so no password
/// matches it.
pub const PLACEHOLDER_PASSWORD_HASH: &str = "$2b$10$.....................................................";
/// The OIDC client secret that an import stores if it does not know the real one. The provider rejects it.
pub const PLACEHOLDER_CLIENT_SECRET: &str = "not-imported";

/// A credential without the white space and byte-order marks around it.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|character: char| character.is_whitespace() || character == '\u{feff}')
}

/// The same for a credential that is sent to another server. Returns `None` unless the text is a single word of
/// printable ASCII: anything else is probably the wrong file, and may be a private key.
pub fn parse(text: &str) -> Option<&str> {
    let word = trim(text);
    (!word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic())).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_padding_is_removed() {
        for padded in [
            "s.a-b",
            "s.a-b\n",
            "s.a-b\r\n\r\n",
            "\u{feff}s.a-b",
            "\u{feff} \ts.a-b\u{a0} ",
        ] {
            assert_eq!(parse(padded), Some("s.a-b"), "{padded:?}");
        }
        for invalid in ["", "\u{feff}\n", "a b", "a\nb", "-----BEGIN X-----\nabc", "ä"] {
            assert_eq!(parse(invalid), None, "{invalid:?}");
        }
    }
}
