//! The token auth method: creates, looks up, renews and revokes tokens. Each token is a
//! [lease](conclave_service::leases).
//!
//! | module | purpose |
//! |---|---|
//! | `create`, `lookup`, `renew`, `revoke` | the handlers |
//! | `import` | registers a token that another server issued |
//! | `new_token` | builds a token from a create request |
//! | `policies` | the policies of a new token |
//! | `lifetime`, `mount_ttls` | TTLs, and the limits of an auth mount |
//! | `role`, `roles` | token roles and their handlers |
//! | `role_access` | a token role in the `access` report |
//! | `detailed_list`, `search` | lists of tokens with their lookups |
//! | `target_token` | the token or accessor that a request names |
//! | `any_token` | a service token or a wrapping token |
//! | `views` | tokens in responses |

mod any_token;
pub(super) mod create;
mod detailed_list;
pub mod import;
mod lifetime;
pub(super) mod lookup;
mod mount_ttls;
mod new_token;
mod policies;
pub(super) mod renew;
pub(super) mod revoke;
mod role;
pub(crate) mod role_access;
mod roles;
mod search;
mod target_token;
mod views;

pub use any_token::{AnyToken, revoke_lease};
pub(super) use conclave_vault_wire::auth::Auth;
pub use lifetime::TtlSettings;
pub(super) use mount_ttls::current_mount;
pub use mount_ttls::{MAX as MAX_TTL, MountTtls};
pub(super) use policies::normalize_policies as cleaned_policies;
pub(super) use views::identity_policies;

use crate::{
    backend::{AuthMethod, Backend},
    logins::records,
    routes::{self, Field, Kind, RouteSpec, field},
};
use conclave_cluster::model::Action;
use conclave_service::mounts::Engine;
use role::TokenRole;

/// The token auth method, at `auth/token/`.
pub static BACKEND: Backend = Backend {
    auth: Some(AuthMethod {
        login_prefix: "",
        roles: Some(|listing| listing.with_policies(role_access::describe)),
        ..AuthMethod::new(|renewal| renewal.parameters_of(|role: &TokenRole| &role.parameters))
    }),
    ..Backend::new(Engine::Token, "token", routes)
};

const TOKEN: Field = field("token", Kind::Text, "The token.");
const OWN_TOKEN: Field = field(
    "token",
    Kind::Text,
    "Unused: the request is about the caller's own token.",
)
.informational();
const ACCESSOR: Field = field("accessor", Kind::Text, "The token's accessor.");
const INCREMENT: Field = field(
    "increment",
    Kind::Duration,
    "The requested TTL, counted from now. Default: the last one, or for a login the role's.",
);

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let mut routes = create_routes();
    routes.extend(role_routes());
    routes.extend(lookup_routes());
    routes.extend(renew_routes());
    routes.extend(revoke_routes());
    routes
}

fn create_routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::Grant;
    vec![
        (
            "/token/create",
            RouteSpec::new("Creates a child of the caller's token.")
                .write(Grant, create::create_child)
                .fields(&new_token::FIELDS),
        ),
        (
            "/token/create-orphan",
            RouteSpec::new("Creates an orphan token, which has no parent.")
                .write(Grant, create::create_orphan)
                .fields(&new_token::FIELDS),
        ),
        (
            "/token/create/{role}",
            RouteSpec::new("Creates a token from a role.")
                .write(Grant, create::create_with_role)
                .fields(&new_token::FIELDS),
        ),
    ]
}

fn role_routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let all_roles = || RouteSpec::new("Lists the token roles.").list(List, records::list::<TokenRole>);
    vec![
        ("/token/roles", all_roles()),
        ("/token/roles/", all_roles()),
        (
            "/token/roles/{name}",
            RouteSpec::new("A token role, from which tokens are created.")
                .read(Info, roles::read)
                .write(Put, roles::write)
                .delete(Delete, roles::delete)
                .fields(&TokenRole::fields())
                .with_options(routes::RouteOptions::with_existence_check(
                    records::exists::<TokenRole>,
                )),
        ),
    ]
}

fn lookup_routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Info, List};
    let accessors = || {
        RouteSpec::new("Lists the accessors of all tokens.")
            .list(List, lookup::accessors)
            .with_options(routes::RouteOptions::REQUIRES_SUDO)
    };
    vec![
        (
            "/token/tidy",
            RouteSpec::new("Does nothing: expired tokens are removed automatically.")
                .write(Info, lookup::tidy),
        ),
        (
            "/token/lookup-self",
            RouteSpec::new("Looks up the caller's token.")
                .read(Info, lookup::lookup_self)
                .write(Info, lookup::lookup_self)
                .fields(&[OWN_TOKEN])
                .with_options(routes::RouteOptions::UNAUDITED),
        ),
        (
            "/token/lookup",
            RouteSpec::new("Looks up a token.")
                .read(Info, lookup::by_query)
                .write(Info, lookup::by_token)
                .fields(&[TOKEN])
                .with_options(routes::RouteOptions::UNAUDITED),
        ),
        (
            "/token/lookup-accessor",
            RouteSpec::new("Looks up a token by its accessor.")
                .write(Info, lookup::by_accessor)
                .fields(&[ACCESSOR]),
        ),
        ("/token/accessors", accessors()),
        ("/token/accessors/", accessors()),
    ]
}

fn renew_routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::Renew;
    vec![
        (
            "/token/renew-self",
            RouteSpec::new("Renews the caller's token.")
                .write(Renew, renew::renew_self)
                .fields(&[OWN_TOKEN, INCREMENT]),
        ),
        (
            "/token/renew",
            RouteSpec::new("Renews a token.")
                .write(Renew, renew::by_token)
                .fields(&[TOKEN, INCREMENT]),
        ),
        (
            "/token/renew-accessor",
            RouteSpec::new("Renews a token by its accessor.")
                .write(Renew, renew::by_accessor)
                .fields(&[ACCESSOR, INCREMENT]),
        ),
    ]
}

fn revoke_routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::Revoke;
    vec![
        (
            "/token/revoke-self",
            RouteSpec::new("Revokes the caller's token and its children.").write(Revoke, revoke::revoke_self),
        ),
        (
            "/token/revoke",
            RouteSpec::new("Revokes a token and its children.")
                .write(Revoke, revoke::by_token)
                .fields(&[TOKEN]),
        ),
        (
            "/token/revoke-accessor",
            RouteSpec::new("Revokes a token, identified by its accessor, and its children.")
                .write(Revoke, revoke::by_accessor)
                .fields(&[ACCESSOR]),
        ),
        (
            "/token/revoke-orphan",
            RouteSpec::new("Revokes a token. Its children become orphans.")
                .write(Revoke, revoke::revoke_orphan)
                .fields(&[TOKEN]),
        ),
    ]
}
