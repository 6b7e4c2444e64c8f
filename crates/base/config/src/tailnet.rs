//! The `[tailnet]` section: settings of the Tailscale API.

use serde::{Deserialize, Serialize};

/// `[tailnet]`. It must be the same on every node.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TailnetSection {
    /// The tailnet name in the Tailscale API's paths; `-` is always accepted too. Default: `cluster_name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<TailnetName>,
    /// Require approval for devices that join with an auth key that is not preauthorized. Default false.
    pub device_approval: bool,
}

/// A tailnet name as it appears in URL paths, such as `example.com` or `me@example.com`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TailnetName(String);

/// A string is not a valid tailnet name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a tailnet's name has 1 to 253 letters, digits and `.`, `-`, `_`, `@`, and is not `-`")]
pub struct InvalidTailnetNameError;

impl TailnetName {
    /// The name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<TailnetName> for String {
    fn from(name: TailnetName) -> Self {
        name.0
    }
}

impl TryFrom<String> for TailnetName {
    type Error = InvalidTailnetNameError;

    fn try_from(text: String) -> Result<Self, InvalidTailnetNameError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_@".contains(&byte);
        let is_name = (1..=253).contains(&text.len()) && text.bytes().all(is_plain) && text != "-";
        is_name.then_some(Self(text)).ok_or(InvalidTailnetNameError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tailnet_name_must_fit_in_a_url_path() {
        for name in ["example.com", "me@example.com", "a", "team-1_x"] {
            assert_eq!(TailnetName::try_from(name.to_owned()).unwrap().as_str(), name);
        }
        for wrong in ["", "-", "a/b", "a b", "é", &"a".repeat(254)] {
            assert_eq!(
                TailnetName::try_from(wrong.to_owned()),
                Err(InvalidTailnetNameError),
                "{wrong}"
            );
        }
    }
}
