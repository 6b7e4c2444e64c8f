//! The kinds of secrets engines and auth methods, with what each can grant, issue and leave behind.
//!
//! Derive a list of kinds from a column, or `match` without a wildcard, so that a new kind does not compile until it is handled.
//! A newer node or a Vault can have a type that `parse` does not know. Report such a mount as unchecked.
//!
//! Tests in `src/backends.rs` compare this table with the server's backends, and generate the console's copy.

use serde::Serialize;

/// Defines an enum with its list and its names, so that neither can omit a variant.
macro_rules! kinds {
    ($(#[$attribute:meta])* $kind:ident { $($variant:ident = $name:literal $(| $alias:literal)*,)* }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        pub enum $kind {
            $($variant,)*
        }

        impl $kind {
            pub fn all() -> impl Iterator<Item = Self> + Clone {
                [$(Self::$variant,)*].into_iter()
            }

            /// The kind of a mount with this `type` in Vault's API.
            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($name $(| $alias)* => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Its `type` in Vault's API.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

kinds! {
    /// A type of secrets engine.
    EngineKind {
        Kv = "kv" | "generic",
        Transit = "transit",
        Pki = "pki",
        Ssh = "ssh",
        Database = "database",
        Aws = "aws",
        Cubbyhole = "cubbyhole" | "ns_cubbyhole",
        Identity = "identity" | "ns_identity",
        System = "system" | "ns_system",
    }
}

kinds! {
    /// A type of auth method.
    AuthKind {
        Userpass = "userpass",
        Ldap = "ldap",
        Github = "github",
        Approle = "approle",
        Kubernetes = "kubernetes",
        Jwt = "jwt",
        Oidc = "oidc",
        Aws = "aws",
        Cert = "cert",
        Token = "token" | "ns_token",
    }
}

/// A secrets engine's row of the table.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct EngineTraits {
    /// Every namespace has one, which cannot be created or deleted.
    pub is_built_in: bool,
    /// It encrypts or signs with keys, which are lost with the mount.
    pub has_keys: bool,
    /// It issues certificates, which stay valid after the requester's access is removed.
    pub issues_certificates: bool,
    /// It creates accounts in another system, which remain there until they are revoked.
    pub has_external_effects: bool,
    /// What a team or an application can be granted. The first is the usual one.
    pub credential_routes: &'static [CredentialRoute],
    /// The other operations that a team or an application can be granted.
    pub use_routes: &'static [UseRoute],
}

/// `MOUNT/{route}/NAME` uses the key or role at `MOUNT/{directory}/NAME`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct UseRoute {
    pub route: &'static str,
    pub directory: &'static str,
    pub capability: &'static str,
    /// A hash algorithm can follow the name.
    pub takes_algorithm: bool,
}

/// `MOUNT/{route}/NAME` returns credentials of the role at `MOUNT/{role_directory}/NAME`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct CredentialRoute {
    pub route: &'static str,
    pub role_directory: &'static str,
}

/// An auth method's row of the table. Paths are within the mount, without a trailing slash.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct AuthTraits {
    /// What grants policies to a login.
    pub grants: LoginGrants,
    /// The settings without which no one can log in, or with which it reaches its provider.
    pub provider_config: Option<&'static str>,
    /// Applications log in with its roles.
    pub has_applications: bool,
    /// A login reports the provider's groups, which external groups can match.
    pub has_external_groups: bool,
    /// Its users are people whose names an external provider chooses.
    pub has_provider_users: bool,
    /// `conclave sso` can set it up.
    pub serves_single_sign_on: bool,
}

/// The objects of an auth method that carry policies, with their directories.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginGrants {
    Roles(&'static str),
    Users(&'static str),
    /// Mappings of the provider's groups and users.
    Mappings {
        groups: &'static str,
        users: &'static str,
    },
}

impl EngineKind {
    pub const fn traits(self) -> EngineTraits {
        const STORAGE: EngineTraits = EngineTraits {
            is_built_in: false,
            has_keys: false,
            issues_certificates: false,
            has_external_effects: false,
            credential_routes: &[],
            use_routes: &[],
        };
        const fn update(route: &'static str, directory: &'static str, takes_algorithm: bool) -> UseRoute {
            UseRoute {
                route,
                directory,
                capability: "update",
                takes_algorithm,
            }
        }
        const fn route(route: &'static str, role_directory: &'static str) -> CredentialRoute {
            CredentialRoute {
                route,
                role_directory,
            }
        }
        match self {
            Self::Kv => STORAGE,
            Self::Transit => EngineTraits {
                has_keys: true,
                use_routes: const {
                    &[
                        update("encrypt", "keys", false),
                        update("decrypt", "keys", false),
                        update("rewrap", "keys", false),
                        update("datakey/plaintext", "keys", false),
                        update("datakey/wrapped", "keys", false),
                        update("sign", "keys", true),
                        update("verify", "keys", true),
                        update("hmac", "keys", true),
                    ]
                },
                ..STORAGE
            },
            Self::Pki => EngineTraits {
                has_keys: true,
                issues_certificates: true,
                credential_routes: const { &[route("issue", "roles")] },
                ..STORAGE
            },
            Self::Ssh => EngineTraits {
                has_keys: true,
                issues_certificates: true,
                use_routes: const { &[update("sign", "roles", false), update("issue", "roles", false)] },
                ..STORAGE
            },
            Self::Database => EngineTraits {
                has_external_effects: true,
                credential_routes: const { &[route("creds", "roles"), route("static-creds", "static-roles")] },
                ..STORAGE
            },
            Self::Aws => EngineTraits {
                has_external_effects: true,
                credential_routes: const { &[route("creds", "roles"), route("sts", "roles")] },
                ..STORAGE
            },
            Self::Identity => EngineTraits {
                is_built_in: true,
                use_routes: &[UseRoute {
                    route: "oidc/token",
                    directory: "oidc/role",
                    capability: "read",
                    takes_algorithm: false,
                }],
                ..STORAGE
            },
            Self::Cubbyhole | Self::System => EngineTraits {
                is_built_in: true,
                ..STORAGE
            },
        }
    }
}

impl AuthKind {
    pub const fn traits(self) -> AuthTraits {
        use LoginGrants::{Roles, Users};
        const fn mappings(groups: &'static str, users: &'static str) -> LoginGrants {
            LoginGrants::Mappings { groups, users }
        }
        let (grants, provider_config, has_applications, has_external_groups) = match self {
            Self::Userpass => (Users("users"), None, false, false),
            Self::Ldap => (mappings("groups", "users"), Some("config"), false, true),
            Self::Github => (mappings("map/teams", "map/users"), Some("config"), false, true),
            Self::Approle => (Roles("role"), None, true, false),
            Self::Kubernetes => (Roles("role"), Some("config"), true, false),
            Self::Jwt | Self::Oidc => (Roles("role"), Some("config"), true, true),
            Self::Aws => (Roles("role"), Some("config/client"), true, false),
            Self::Cert => (Roles("certs"), None, true, false),
            Self::Token => (Roles("roles"), None, false, false),
        };
        let (has_provider_users, serves_single_sign_on) = match self {
            Self::Oidc | Self::Ldap => (true, true),
            Self::Github => (true, false),
            Self::Jwt => (false, true),
            Self::Userpass | Self::Approle | Self::Kubernetes | Self::Aws | Self::Cert | Self::Token => {
                (false, false)
            }
        };
        AuthTraits {
            grants,
            provider_config,
            has_applications,
            has_external_groups,
            has_provider_users,
            serves_single_sign_on,
        }
    }

    /// The kind of the auth method with this accessor, which names it even after the method is deleted.
    pub fn of_accessor(accessor: &str) -> Option<Self> {
        Self::parse(accessor.strip_prefix("auth_")?.split_once('_')?.0)
    }

    /// The kind of provider at which people's accounts outlive the auth method, if any. OIDC and JWT methods share one.
    pub const fn account_provider(self) -> Option<Self> {
        match self {
            Self::Oidc | Self::Jwt => Some(Self::Oidc),
            Self::Ldap | Self::Github => Some(self),
            Self::Userpass | Self::Approle | Self::Kubernetes | Self::Aws | Self::Cert | Self::Token => None,
        }
    }

    /// The [`Self::account_provider`] of the auth method with this accessor.
    pub fn provider_of_accessor(accessor: &str) -> Option<Self> {
        Self::of_accessor(accessor)?.account_provider()
    }

    /// The search term that finds an account's ID at every auth method with this one's kind of provider, also at deleted ones.
    pub fn account_search_term(accessor: &str, provider_id: &str) -> Option<String> {
        Self::provider_of_accessor(accessor).map(|provider| format!("auth_{}/{provider_id}", provider.name()))
    }

    /// The directory of its roles or users. `None` if it has mappings instead.
    pub const fn role_directory(self) -> Option<&'static str> {
        match self.traits().grants {
            LoginGrants::Roles(directory) | LoginGrants::Users(directory) => Some(directory),
            LoginGrants::Mappings { .. } => None,
        }
    }

    /// The directories of its group mappings and its user mappings.
    pub const fn mapping_directories(self) -> Option<[&'static str; 2]> {
        match self.traits().grants {
            LoginGrants::Mappings { groups, users } => Some([groups, users]),
            LoginGrants::Roles(_) | LoginGrants::Users(_) => None,
        }
    }

    pub const fn has_mappings(self) -> bool {
        self.mapping_directories().is_some()
    }
}
