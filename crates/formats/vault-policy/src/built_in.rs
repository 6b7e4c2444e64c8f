//! The texts of the built-in policies. `root` has none.

/// `default`, which tokens have unless they are created without it. It can be overwritten.
pub const DEFAULT: &str = r#"# What every token may do. This text may be changed; deleting the policy is refused.

# Its own token: to look at it, to live longer, and to end.
path "auth/token/lookup-self" {
  capabilities = ["read"]
}
path "auth/token/renew-self" {
  capabilities = ["update"]
}
path "auth/token/revoke-self" {
  capabilities = ["update"]
}

# What it may do on a path.
path "sys/capabilities-self" {
  capabilities = ["update"]
}
path "sys/internal/ui/resultant-acl" {
  capabilities = ["read"]
}

# Who it belongs to.
path "identity/entity/id/{{identity.entity.id}}" {
  capabilities = ["read"]
}
path "identity/entity/name/{{identity.entity.name}}" {
  capabilities = ["read"]
}

# Leases whose id it knows.
path "sys/renew" {
  capabilities = ["update"]
}
path "sys/leases/renew" {
  capabilities = ["update"]
}
path "sys/leases/lookup" {
  capabilities = ["update"]
}

# Its cubbyhole, which nobody else sees.
path "cubbyhole/*" {
  capabilities = ["create", "read", "update", "delete", "list"]
}

# To hand something over once: wrapped, looked at, and unwrapped.
path "sys/wrapping/wrap" {
  capabilities = ["update"]
}
path "sys/wrapping/lookup" {
  capabilities = ["update"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}

# Hash functions.
path "sys/tools/hash" {
  capabilities = ["update"]
}
path "sys/tools/hash/*" {
  capabilities = ["update"]
}

# Signing in to the clients of an OIDC provider that its entity is assigned to.
path "identity/oidc/provider/+/authorize" {
  capabilities = ["read", "update"]
}
"#;

/// `response-wrapping`, the only policy of a wrapping token. It cannot be changed or assigned.
pub const RESPONSE_WRAPPING: &str = r#"# To take out what was wrapped.
path "cubbyhole/response" {
  capabilities = ["create", "read"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
"#;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Acl, Entity, GrantedPolicy, Identity, Policy, TemplateOptions};
    use conclave_types::name::NamespacePath;

    #[test]
    fn the_default_policy_lets_a_token_manage_itself() {
        let read = |text| Policy::parse(text).unwrap_or_else(|error| panic!("{error}"));
        let (default, wrapping) = (read(DEFAULT), read(RESPONSE_WRAPPING));
        assert!(default.is_templated() && !wrapping.is_templated());
        let root = NamespacePath::root();
        let entity = Entity {
            id: "e-1".to_owned(),
            name: "ada".to_owned(),
            ..Entity::default()
        };
        let identity = Identity {
            entity: Some(entity),
            groups: Vec::new(),
        };
        let granted = GrantedPolicy {
            policy: &default,
            namespace: &root,
            filling: TemplateOptions::default(),
        };
        let acl = Acl::from_policies([granted], &identity, 0);
        for (path, capabilities) in [
            ("auth/token/lookup-self", &["read"][..]),
            ("auth/token/lookup", &["deny"]),
            ("identity/entity/id/e-1", &["read"]),
            ("identity/entity/id/e-2", &["deny"]),
            ("cubbyhole/a", &["create", "delete", "list", "read", "update"]),
            ("sys/renew", &["update"]),
            ("sys/tools/hash/sha2-512", &["update"]),
            ("identity/oidc/provider/a/authorize", &["read", "update"]),
            ("identity/oidc/provider/a", &["deny"]),
            ("sys/tools/random", &["deny"]),
            ("secret/data/a", &["deny"]),
        ] {
            assert_eq!(acl.capabilities(&root, path), capabilities, "{path}");
        }
    }
}
