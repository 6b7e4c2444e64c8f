//! `[tailnet]`: the cluster as Tailscale's API knows it.

use serde::{Deserialize, Serialize};

/// `[tailnet]`. All nodes have to say the same here.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TailnetSection {
    /// How callers of Tailscale's API name the cluster, beside `-`. Default: `cluster_name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<TailnetName>,
    /// Whether a machine that joins with a key which is not preauthorized waits until somebody approves it. Default false.
    pub device_approval: bool,
}

/// A tailnet's name as it stands in paths: `example.com`, `me@example.com`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TailnetName(String);

/// A text names no tailnet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a tailnet's name has 1 to 253 letters, digits and `.`, `-`, `_`, `@`, and is not `-`")]
pub struct NoTailnetName;

impl TailnetName {
    /// As it is written.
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
    type Error = NoTailnetName;

    fn try_from(text: String) -> Result<Self, NoTailnetName> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_@".contains(&byte);
        let is_name = (1..=253).contains(&text.len()) && text.bytes().all(is_plain) && text != "-";
        is_name.then_some(Self(text)).ok_or(NoTailnetName)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tailnet_has_a_name_that_paths_can_say() {
        for name in ["example.com", "me@example.com", "a", "team-1_x"] {
            assert_eq!(TailnetName::try_from(name.to_owned()).unwrap().as_str(), name);
        }
        for wrong in ["", "-", "a/b", "a b", "é", &"a".repeat(254)] {
            assert_eq!(
                TailnetName::try_from(wrong.to_owned()),
                Err(NoTailnetName),
                "{wrong}"
            );
        }
    }
}
