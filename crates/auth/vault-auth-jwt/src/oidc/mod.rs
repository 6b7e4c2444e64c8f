//! Logins through an OpenID Connect provider. Any node can complete a pending login, and only once (see
//! `pending`).
//!
//! In the browser flow, the client requests the login URL (`auth_url`), the provider redirects the browser to
//! the client with a code, and the client submits that code (`callback`). In the device flow, the client
//! polls (`poll`) until the user has approved the login elsewhere.

mod begin;
mod finish;
mod pending;
mod state;

use conclave_cluster::model::Action;
use conclave_vault::routes::{Kind, RouteOptions, RouteSpec, field};

pub(super) fn routes() -> [(&'static str, RouteSpec); 3] {
    let state = field(
        "state",
        Kind::Text,
        "The `state` that identifies the login, from `auth_url`.",
    );
    let client_nonce = field(
        "client_nonce",
        Kind::Text,
        "The nonce that the client sent to `auth_url`.",
    );
    let begin = RouteSpec::new("Starts an OIDC login and returns the provider's URL for the user.")
        .write(Action::Login, begin::auth_url)
        .fields(&[
            field(
                "role",
                Kind::Text,
                "The role to log in with. Default: the mount's `default_role`.",
            ),
            field(
                "redirect_uri",
                Kind::Text,
                "The URI to which the provider redirects the browser.",
            ),
            field(
                "client_nonce",
                Kind::Text,
                "A nonce that the client must send again, so that no one else can complete the login.",
            ),
        ])
        .with_options(RouteOptions::LOGIN);
    let callback = RouteSpec::new(
        "Completes an OIDC login with the `state` and `code` from the provider's redirect, and the \
         `client_nonce`.",
    )
    .read(Action::Login, finish::callback)
    .fields(&[
        state.in_query(),
        client_nonce.in_query(),
        field("code", Kind::Text, "The authorization code from the provider.").in_query(),
        field(
            "error",
            Kind::Text,
            "The provider's error code, if the login failed there.",
        )
        .in_query(),
        field(
            "id_token",
            Kind::Text,
            "Only the authorization code flow is implemented.",
        )
        .rejected()
        .in_query(),
    ])
    .with_options(RouteOptions::LOGIN);
    let poll = RouteSpec::new("Completes a device flow login once the user has approved it.")
        .write(Action::Login, finish::poll)
        .fields(&[state, client_nonce])
        .with_options(RouteOptions::LOGIN);
    [
        ("/jwt/oidc/auth_url", begin),
        ("/jwt/oidc/callback", callback),
        ("/jwt/oidc/poll", poll),
    ]
}
