//! How an operation at a database fails, and the removal of passwords from messages.

use conclave_connector::ConnectError;

/// A server's message can be as long as the server likes.
const MESSAGE_CHARACTERS_MAX: usize = 500;
const FRAGMENT_BYTES_MIN: usize = 8;
const REDACTED: &str = "[redacted]";

/// A setting, statement, name or password that a driver cannot use. The message has no secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidInput(pub String);

impl InvalidInput {
    pub fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}

/// Why an operation failed. No message has a password.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// No server that accepts changes was reached. Nothing has changed.
    #[error("the database is unreachable: {0}")]
    Unreachable(String),
    /// The server refused the connection's own user name or password. Nothing has changed.
    #[error("the database refused the connection's credentials: {0}")]
    LoginRefused(String),
    /// Nothing has changed, and the existing account is not this operation's.
    #[error("the database already has an account with this name")]
    AlreadyExists,
    #[error("the database has no account with this name")]
    NoAccount,
    /// The server or the driver refused a statement. After `create`, no account remains. After `set_password`, the password
    /// has not changed.
    #[error("{0}")]
    Rejected(String),
    /// The change may have taken effect, in part or completely, or may still do so.
    #[error("the outcome at the database is unknown: {0}")]
    OutcomeUnknown(String),
}

impl Failure {
    /// Removes passwords from the message, and limits its length. A server can quote a part of a statement, so the longer
    /// fragments of `sent_password` are removed too.
    pub fn redacted(mut self, sent_password: &str, own_password: &str) -> Self {
        if let Self::Unreachable(message)
        | Self::LoginRefused(message)
        | Self::Rejected(message)
        | Self::OutcomeUnknown(message) = &mut self
        {
            let original = zeroize::Zeroizing::new(std::mem::take(message));
            *message = redact(&original, sent_password, own_password);
        }
        self
    }

    /// The failure of an operation that changes nothing, whose outcome is therefore never unknown.
    pub fn of_read(self) -> Self {
        match self {
            Self::OutcomeUnknown(message) => Self::Unreachable(message),
            failure => failure,
        }
    }
}

impl From<InvalidInput> for Failure {
    fn from(error: InvalidInput) -> Self {
        Self::Rejected(error.0)
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        Self::Unreachable(error.to_string())
    }
}

fn redact(message: &str, sent_password: &str, own_password: &str) -> String {
    // A fragment that starts before the cut must still be recognized.
    let scanned_bytes = message.len().min(8 * MESSAGE_CHARACTERS_MAX);
    let bytes = &message.as_bytes()[..scanned_bytes];
    let mut is_secret = vec![false; scanned_bytes];
    let fragment_bytes = sent_password.len().min(FRAGMENT_BYTES_MIN);
    let secrets = [
        (sent_password, fragment_bytes),
        (own_password, own_password.len()),
    ];
    for (secret, length) in secrets.into_iter().filter(|(_, length)| *length > 0) {
        for (start, window) in bytes.windows(length).enumerate() {
            let mut fragments = secret.as_bytes().windows(length);
            if fragments.any(|fragment| fragment.eq_ignore_ascii_case(window)) {
                is_secret[start..start + length].fill(true);
            }
        }
    }
    let mut text = String::new();
    for (index, character) in message.char_indices().take(MESSAGE_CHARACTERS_MAX) {
        if !is_secret[index] {
            text.push(if character.is_control() { ' ' } else { character });
        } else if !text.ends_with(REDACTED) {
            text.push_str(REDACTED);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_their_fragments_are_removed() {
        let redact = |message| redact(message, "A1b2-C3d4e5F6g7", "pw");
        assert_eq!(redact("near 'A1b2-C3d4e5F6g7'"), "near '[redacted]'");
        assert_eq!(redact("near 'a1b2-c3d4e"), "near '[redacted]");
        assert_eq!(redact("pw\nwas wrong"), "[redacted] was wrong");
    }

    #[test]
    fn long_messages_are_cut() {
        assert_eq!(
            redact(&"é".repeat(9000), "", "").chars().count(),
            MESSAGE_CHARACTERS_MAX
        );
    }
}
