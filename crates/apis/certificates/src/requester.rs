//! Who requested a certificate.

use conclave_proto::identity::AuditIdentity;
use conclave_service::operations::Caller;
use serde::{Deserialize, Serialize};

/// A whole accessor would let a reader of the inventory who may use accessors look the token up, or revoke it.
const ACCESSOR_CHARS: usize = 8;

/// The caller that obtained a certificate. New fields must have defaults.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Requester {
    /// The user, role, device or key behind the credential or its creators, or otherwise the first creator's principal.
    pub name: String,
    /// The caller's principal, with only the start of a token's accessor.
    pub credential: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_mount: Option<String>,
    /// The [search keys](search_key) of the caller and its creators.
    pub(crate) keys: Vec<String>,
}

impl Requester {
    pub(crate) fn of(caller: &Caller) -> Self {
        Self::new(caller.principal.as_str(), caller.identity.as_deref())
    }

    /// The caller that [`AuditIdentity::as_creator`] recorded.
    pub fn of_creator(creator: &AuditIdentity) -> Self {
        Self::new(creator.principal.as_deref().unwrap_or_default(), Some(creator))
    }

    fn new(principal: &str, identity: Option<&AuditIdentity>) -> Self {
        let chain = || identity.into_iter().flat_map(AuditIdentity::chain);
        let creators = || chain().filter_map(|link| link.principal.as_deref());
        let mut keys = identity.map(AuditIdentity::index_keys).unwrap_or_default();
        keys.extend(creators().chain([principal]).map(search_key));
        keys.sort_unstable();
        keys.dedup();
        let label = chain().find_map(AuditIdentity::label);
        Self {
            name: label.unwrap_or_else(|| shortened(creators().last().unwrap_or(principal))),
            credential: shortened(principal),
            entity_id: identity.and_then(|identity| identity.entity_id.clone()),
            auth_mount: identity.and_then(|identity| identity.auth_mount.clone()),
            keys,
        }
    }

    /// Whether the caller or one of its creators is this identity, such as `user:ada`, principal or accessor.
    pub fn has_key(&self, identity: &str) -> bool {
        self.keys.contains(&search_key(identity))
    }
}

/// The one form of the ways to name an identity. A token is named by the start of its accessor.
pub(crate) fn search_key(identity: &str) -> String {
    let accessor = AuditIdentity::accessor_of(identity)
        .or_else(|| identity.strip_prefix("accessor:"))
        .or_else(|| (!identity.contains(':')).then_some(identity));
    match accessor {
        Some(accessor) => format!("accessor:{}", accessor.get(..ACCESSOR_CHARS).unwrap_or(accessor)),
        None => identity.to_owned(),
    }
}

fn shortened(principal: &str) -> String {
    let accessor = AuditIdentity::accessor_of(principal).unwrap_or_default();
    let hidden_part = accessor.get(ACCESSOR_CHARS..).unwrap_or_default();
    principal[..principal.len() - hidden_part.len()].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_token_is_found_by_its_creator_and_shows_no_whole_accessor() {
        let mut ada = AuditIdentity::of_method("userpass");
        ada.user = Some("ada".to_owned());
        let mut child = AuditIdentity::of_method("token");
        child.created_by = Some(AuditIdentity::as_creator(
            Some(&ada),
            "token:userpass-ada/PPPPPPPPsecret",
        ));
        let requester = Requester::new("token:token/CCCCCCCCsecret", Some(&child));
        assert_eq!(
            (&*requester.name, &*requester.credential),
            ("user:ada", "token:token/CCCCCCCC")
        );
        for identity in [
            "user:ada",
            "PPPPPPPPsecret",
            "accessor:CCCCCCCCsecret",
            &requester.credential,
        ] {
            assert!(requester.has_key(identity), "{identity}");
        }
        assert!(!requester.has_key("user:bob") && !requester.has_key("CCCC"));
        assert!(!serde_json::to_string(&requester).unwrap().contains("secret"));
    }
}
