//! The names of authenticated callers. A principal includes its type, so `email:a@b` and `cn:a@b` are
//! different.

use crate::name::{InvalidTagError, Tag};
use std::{fmt, str::FromStr, sync::Arc};

/// Where a principal's name comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PrincipalKind {
    /// A URI name of a client certificate.
    Uri,
    /// An e-mail name of a client certificate.
    Email,
    /// A DNS name of a client certificate.
    Dns,
    /// The common name of a client certificate.
    Cn,
    /// A tailnet user's login, or a tagged node's tags.
    Tailscale,
    /// The owner of a token, in APIs that authenticate by token. The token carries its own permissions, and
    /// the grants file adds none.
    Token,
    /// The ID of an API key. Scaleway keys carry their own permissions.
    Key,
    /// The ID of a device, from the certificate that the cluster issued to it.
    Device,
    /// All devices and keys with this tag. It appears only in the grants file, never as a caller.
    Tag,
    /// The subject of a token of the configured identity provider.
    Jwt,
    /// The address of an unauthenticated caller that is logging in. The grants file gives it no permissions.
    Address,
    /// The anonymous caller of a development cluster.
    Dev,
}

/// A caller's name, written `type:name`. The name has no control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    kind: PrincipalKind,
    /// The written form, as used in audit entries and HMACs. It is shared, because every request clones it.
    text: Arc<str>,
}

/// Why a principal is invalid. The message does not quote the name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PrincipalError {
    /// The type is unknown.
    #[error(
        "a principal must start with uri:, email:, dns:, cn:, tailscale:, device:, tag:, jwt:, token:, \
         key: or address:, or be dev"
    )]
    UnknownKind,
    /// The name is empty.
    #[error("the principal's name is empty")]
    Empty,
    /// The name exceeds 1,024 bytes.
    #[error("the principal's name has more than 1024 bytes")]
    TooLong,
    /// The name contains a control character.
    #[error("the principal's name contains a control character")]
    ControlCharacter,
    /// The name of a `tag:` principal is not a valid tag.
    #[error(transparent)]
    Tag(#[from] InvalidTagError),
}

impl PrincipalKind {
    /// Whether client certificates have such names.
    pub fn is_certificate(self) -> bool {
        matches!(self, Self::Uri | Self::Email | Self::Dns | Self::Cn)
    }

    /// The type as written before the colon.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Uri => "uri",
            Self::Email => "email",
            Self::Dns => "dns",
            Self::Cn => "cn",
            Self::Tailscale => "tailscale",
            Self::Token => "token",
            Self::Key => "key",
            Self::Device => "device",
            Self::Tag => "tag",
            Self::Jwt => "jwt",
            Self::Address => "address",
            Self::Dev => "dev",
        }
    }
}

impl Principal {
    /// The caller without a certificate in a development cluster.
    pub fn dev() -> Self {
        Self {
            kind: PrincipalKind::Dev,
            text: PrincipalKind::Dev.as_str().into(),
        }
    }

    /// Rejects names that are empty, longer than 1,024 bytes, or contain control characters. The only
    /// principal of type `dev` is [`Self::dev`].
    pub fn new(kind: PrincipalKind, name: impl AsRef<str>) -> Result<Self, PrincipalError> {
        let name = name.as_ref();
        if kind == PrincipalKind::Dev {
            return if name.is_empty() {
                Ok(Self::dev())
            } else {
                Err(PrincipalError::UnknownKind)
            };
        }
        if name.is_empty() {
            return Err(PrincipalError::Empty);
        }
        if name.len() > 1024 {
            return Err(PrincipalError::TooLong);
        }
        if name.chars().any(char::is_control) {
            return Err(PrincipalError::ControlCharacter);
        }
        if kind == PrincipalKind::Tag {
            format!("{}{name}", Tag::PREFIX).parse::<Tag>()?;
        }
        Ok(Self::of_kind(kind, name))
    }

    /// The principal that stands for all devices and keys with this tag.
    pub fn tagged(tag: &Tag) -> Self {
        Self::of_kind(PrincipalKind::Tag, &tag.as_str()[Tag::PREFIX.len()..])
    }

    fn of_kind(kind: PrincipalKind, name: &str) -> Self {
        Self {
            kind,
            text: format!("{}:{name}", kind.as_str()).into(),
        }
    }

    /// The type.
    pub fn kind(&self) -> PrincipalKind {
        self.kind
    }

    /// The name without the type.
    pub fn name(&self) -> &str {
        self.text.split_once(':').map_or("", |(_, name)| name)
    }

    /// The written form, `type:name`.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Principal({}:…)", self.kind.as_str())
    }
}

impl FromStr for Principal {
    type Err = PrincipalError;

    fn from_str(text: &str) -> Result<Self, PrincipalError> {
        if text == "dev" {
            return Ok(Self::dev());
        }
        let (kind, name) = text.split_once(':').ok_or(PrincipalError::UnknownKind)?;
        let kind = [
            PrincipalKind::Uri,
            PrincipalKind::Email,
            PrincipalKind::Dns,
            PrincipalKind::Cn,
            PrincipalKind::Tailscale,
            PrincipalKind::Token,
            PrincipalKind::Key,
            PrincipalKind::Device,
            PrincipalKind::Tag,
            PrincipalKind::Jwt,
            PrincipalKind::Address,
        ]
        .into_iter()
        .find(|candidate| candidate.as_str() == kind)
        .ok_or(PrincipalError::UnknownKind)?;
        Self::new(kind, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_round_trips() {
        for text in [
            "uri:spiffe://x/y",
            "email:a@b.c",
            "dns:h.example",
            "cn:A B",
            "tailscale:tag:prod",
            "token:root",
            "key:SCW0123456789ABCDEFG",
            "device:n3Xk9",
            "tag:ci",
            "jwt:alice",
            "address:192.0.2.7",
            "dev",
        ] {
            assert_eq!(text.parse::<Principal>().unwrap().to_string(), text);
        }
        for text in ["", "alice", "dev:x", "ldap:x"] {
            assert_eq!(
                text.parse::<Principal>(),
                Err(PrincipalError::UnknownKind),
                "{text}"
            );
        }
        assert_eq!("cn:".parse::<Principal>(), Err(PrincipalError::Empty));
        assert_eq!(
            "tag:7".parse::<Principal>(),
            Err(PrincipalError::Tag(InvalidTagError))
        );
        let tag = "tag:ci".parse().unwrap();
        assert_eq!("tag:ci".parse(), Ok(Principal::tagged(&tag)));
        assert_eq!(
            "cn:a\nb".parse::<Principal>(),
            Err(PrincipalError::ControlCharacter)
        );
    }

    #[test]
    fn equal_names_of_two_types_are_two_principals() {
        assert_ne!(
            "email:a@b".parse::<Principal>().unwrap(),
            "cn:a@b".parse::<Principal>().unwrap()
        );
    }
}
