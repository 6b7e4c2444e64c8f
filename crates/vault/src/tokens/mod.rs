//! The token auth method: creates, looks up, renews and revokes tokens. Each token is a
//! [lease](conclave_service::leases).
//!
//! | module | purpose |
//! |---|---|
//! | `create`, `lookup`, `renew`, `revoke` | the handlers |
//! | `new_token` | builds a token from a create request |
//! | `policies` | the policies of a new token |
//! | `lifetime`, `mount_ttls` | TTLs, and the limits of an auth mount |
//! | `role`, `roles` | token roles and their handlers |
//! | `named` | the token or accessor that a request names |
//! | `any_token` | a service token or a wrapping token |
//! | `views` | tokens in responses |

mod any_token;
pub(super) mod create;
mod lifetime;
pub(super) mod lookup;
mod mount_ttls;
mod named;
mod new_token;
mod policies;
pub(super) mod renew;
pub(super) mod revoke;
mod role;
mod roles;
mod views;

pub use any_token::{AnyToken, revoke_lease};
pub use lifetime::TtlSettings;
pub use mount_ttls::{MAX as MAX_TTL, MountTtls};
pub(super) use policies::cleaned as cleaned_policies;
pub(super) use views::{Auth, identity_policies};

use crate::{
    backend::{AuthMethod, Backend},
    logins::records,
    routes::{self, At, Field, Kind, field},
};
use conclave_cluster::model::Action;
use conclave_service::mounts::Engine;
use role::TokenRole;

/// The token auth method, at `auth/token/`.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        login_prefix: "",
        ..AuthMethod::new(|renewal| renewal.parameters_of(|role: &TokenRole| &role.parameters))
    }),
    ..Backend::new(Engine::Token, "token", routes)
};

fn routes() -> Vec<(&'static str, At)> {
    use Action::{Delete, Grant, Info, List, Put, Renew, Revoke};
    let all_roles =
        || At::new("The names of all roles by which tokens are made.").list(List, records::list::<TokenRole>);
    const TOKEN: Field = field("token", Kind::Text, "What the token's holder presents.");
    const OWN_TOKEN: Field = field(
        "token",
        Kind::Text,
        "Unused: the request is about the caller's own token.",
    )
    .informational();
    const ACCESSOR: Field = field("accessor", Kind::Text, "The token's accessor.");
    const INCREMENT: Field = field("increment", Kind::Duration, "How long it is to live from now on.");
    let accessors = || {
        At::new("The accessors of all tokens.")
            .list(List, lookup::accessors)
            .with_options(routes::RouteOptions::REQUIRES_SUDO)
    };
    vec![
        (
            "/token/create",
            At::new("Makes a token that ends with the own one.")
                .write(Grant, create::child)
                .fields(&new_token::FIELDS),
        ),
        (
            "/token/create-orphan",
            At::new("Makes a token that hangs on no other.")
                .write(Grant, create::orphan)
                .fields(&new_token::FIELDS),
        ),
        (
            "/token/create/{role}",
            At::new("Makes a token as a role says it.")
                .write(Grant, create::by_role)
                .fields(&new_token::FIELDS),
        ),
        ("/token/roles", all_roles()),
        ("/token/roles/", all_roles()),
        (
            "/token/roles/{name}",
            At::new("A role by which tokens are made.")
                .read(Info, roles::read)
                .write(Put, roles::write)
                .delete(Delete, roles::delete)
                .fields(&TokenRole::fields())
                .with_options(routes::RouteOptions::with_existence_check(
                    records::exists::<TokenRole>,
                )),
        ),
        (
            "/token/tidy",
            At::new("Nothing: tokens that ended go by themselves.").write(Info, lookup::tidy),
        ),
        (
            "/token/lookup-self",
            At::new("What is said of the own token.")
                .read(Info, lookup::own)
                .write(Info, lookup::own)
                .fields(&[OWN_TOKEN])
                .with_options(routes::RouteOptions::UNAUDITED),
        ),
        (
            "/token/lookup",
            At::new("What is said of a token.")
                .read(Info, lookup::by_query)
                .write(Info, lookup::by_token)
                .fields(&[TOKEN])
                .with_options(routes::RouteOptions::UNAUDITED),
        ),
        (
            "/token/lookup-accessor",
            At::new("What is said of a token that is known by its accessor.")
                .write(Info, lookup::by_accessor)
                .fields(&[ACCESSOR]),
        ),
        ("/token/accessors", accessors()),
        ("/token/accessors/", accessors()),
        (
            "/token/renew-self",
            At::new("Gives the own token a later end.")
                .write(Renew, renew::own)
                .fields(&[OWN_TOKEN, INCREMENT]),
        ),
        (
            "/token/renew",
            At::new("Gives a token a later end.")
                .write(Renew, renew::by_token)
                .fields(&[TOKEN, INCREMENT]),
        ),
        (
            "/token/renew-accessor",
            At::new("Gives a token a later end that is known by its accessor.")
                .write(Renew, renew::by_accessor)
                .fields(&[ACCESSOR, INCREMENT]),
        ),
        (
            "/token/revoke-self",
            At::new("Ends the own token, and all that hang on it.").write(Revoke, revoke::own),
        ),
        (
            "/token/revoke",
            At::new("Ends a token, and all that hang on it.")
                .write(Revoke, revoke::by_token)
                .fields(&[TOKEN]),
        ),
        (
            "/token/revoke-accessor",
            At::new("Ends a token that is known by its accessor, and all that hang on it.")
                .write(Revoke, revoke::by_accessor)
                .fields(&[ACCESSOR]),
        ),
        (
            "/token/revoke-orphan",
            At::new("Ends a token. Those that hang on it live on.")
                .write(Revoke, revoke::alone)
                .fields(&[TOKEN]),
        ),
    ]
}
