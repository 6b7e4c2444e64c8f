//! Counts in messages.

use std::fmt::Display;

/// A number and a noun with a regular plural, such as `1 token` or `2 tokens`.
pub fn counted<Count: Display + PartialEq + From<u8>>(count: Count, noun: &str) -> String {
    format!("{count} {noun}{}", if count == Count::from(1) { "" } else { "s" })
}
