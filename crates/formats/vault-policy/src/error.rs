//! Errors in the text of a policy, and their positions.

use std::borrow::Cow;

/// Why a policy cannot be parsed. No message quotes the policy's text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PolicyError {
    /// The text is too long to be parsed.
    #[error("the policy is longer than {} KiB", .limit_bytes / 1024)]
    TooLong { limit_bytes: usize },
    /// A syntax or validation error. Lines and columns start at 1, and columns count characters.
    #[error("line {line}, column {column}: {reason}")]
    At {
        line: usize,
        column: usize,
        reason: Cow<'static, str>,
    },
}

/// An error at a byte offset of the text.
pub struct SyntaxError {
    pub(super) offset: usize,
    pub(super) reason: Cow<'static, str>,
}

impl SyntaxError {
    pub fn at(offset: usize, reason: impl Into<Cow<'static, str>>) -> Self {
        let reason = reason.into();
        Self { offset, reason }
    }

    pub(super) fn into_policy_error(self, text: &str) -> PolicyError {
        let line_at = line_start(text, self.offset);
        let line = text[line_at..].lines().next().unwrap_or_default();
        let reason = if line.contains(is_typographic_quote) {
            let hint = "this line has typographic quotation marks, but strings need straight ones (\")";
            format!("{}; {hint}", self.reason).into()
        } else {
            self.reason
        };
        let (line, column) = position(text, self.offset);
        PolicyError::At { line, column, reason }
    }
}

/// The line and the column of a byte offset.
pub(super) fn position(text: &str, offset: usize) -> (usize, usize) {
    let line = text[..offset].matches('\n').count() + 1;
    (line, text[line_start(text, offset)..offset].chars().count() + 1)
}

fn line_start(text: &str, offset: usize) -> usize {
    text[..offset].rfind('\n').map_or(0, |end| end + 1)
}

/// The quotation marks that word processors and chat programs substitute.
fn is_typographic_quote(character: char) -> bool {
    matches!(character, '\u{2018}'..='\u{201f}' | '«' | '»')
}
