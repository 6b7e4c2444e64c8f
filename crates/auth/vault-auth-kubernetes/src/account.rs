//! Extracts the service account from a JWT's claims. Projected tokens name it in one object, and legacy
//! tokens in separate claims.

use conclave_identity::jwt::Claims;
use serde_json::Value;
use std::collections::BTreeMap;

/// A service account.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct ServiceAccount {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    /// The name of the Secret that holds a legacy token.
    pub(super) secret: String,
    /// The alias metadata from its annotations, once the API server was asked for them.
    pub(super) annotated_metadata: BTreeMap<String, String>,
}

impl ServiceAccount {
    /// Returns `None` if the claims do not name a service account.
    pub(super) fn from_claims(claims: &Claims) -> Option<Self> {
        let text = |value: Option<&Value>| {
            value
                .and_then(Value::as_str)
                .map(str::to_owned)
                .unwrap_or_default()
        };
        let account = match claims.named("kubernetes.io") {
            Some(kubernetes_claim) => {
                let account = kubernetes_claim.get("serviceaccount")?;
                Self {
                    namespace: text(kubernetes_claim.get("namespace")),
                    name: text(account.get("name")),
                    uid: text(account.get("uid")),
                    ..Self::default()
                }
            }
            None => {
                let legacy_claim =
                    |name: &str| text(claims.named(&format!("kubernetes.io/serviceaccount/{name}")));
                Self {
                    namespace: legacy_claim("namespace"),
                    name: legacy_claim("service-account.name"),
                    uid: legacy_claim("service-account.uid"),
                    secret: legacy_claim("secret.name"),
                    ..Self::default()
                }
            }
        };
        account.has_valid_names().then_some(account)
    }

    /// Whether the names are valid in Kubernetes. They are put into URLs and audit entries.
    fn has_valid_names(&self) -> bool {
        let is_plain = |name: &str, others: &[char]| {
            let is_in_names = |character: char| {
                character.is_ascii_lowercase() || character.is_ascii_digit() || others.contains(&character)
            };
            (1..=253).contains(&name.len()) && name.chars().all(is_in_names)
        };
        is_plain(&self.namespace, &['-']) && is_plain(&self.name, &['-', '.']) && !self.uid.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn projected_and_legacy_tokens_name_the_account() {
        let of = |claims| ServiceAccount::from_claims(&Claims::new(claims).unwrap());
        let present = json!({"kubernetes.io": {
            "namespace": "team-a", "serviceaccount": {"name": "web", "uid": "u"}, "pod": {"name": "p", "uid": "v"},
        }});
        let former = json!({
            "kubernetes.io/serviceaccount/namespace": "team-a",
            "kubernetes.io/serviceaccount/service-account.name": "web",
            "kubernetes.io/serviceaccount/service-account.uid": "u",
            "kubernetes.io/serviceaccount/secret.name": "web-token",
        });
        let (present, former) = (of(present).unwrap(), of(former).unwrap());
        assert_eq!(
            (&*present.namespace, &*present.name, &*present.uid),
            ("team-a", "web", "u")
        );
        assert_eq!(former.secret, "web-token");
        assert_eq!((present.name, present.uid), (former.name, former.uid));
        for none in [
            json!({}),
            json!({"kubernetes.io": {"namespace": "a"}}),
            json!({"kubernetes.io": {"namespace": "../a", "serviceaccount": {"name": "web", "uid": "u"}}}),
            json!({"kubernetes.io": {"namespace": "a", "serviceaccount": {"name": "a:b", "uid": "u"}}}),
            json!({"kubernetes.io": {"namespace": "a", "serviceaccount": {"name": "a"}}}),
        ] {
            assert_eq!(of(none.clone()), None, "{none}");
        }
    }
}
