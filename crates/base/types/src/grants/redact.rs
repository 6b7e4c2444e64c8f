//! Keeps the names of secrets out of error messages.

/// Redacts the input that a parser's message quotes: everything from the first to the last quotation mark.
pub fn redact_quoted(message: &str) -> String {
    let is_mark = |c: char| matches!(c, '"' | '`' | '\'');
    match (message.find(is_mark), message.rfind(is_mark)) {
        (Some(first), Some(last)) => format!("{}…{}", &message[..first], &message[last + 1..]),
        _ => message.to_owned(),
    }
}
