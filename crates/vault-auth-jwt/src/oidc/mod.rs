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
use conclave_vault::routes::{At, Kind, RouteOptions, field};

pub(super) fn routes() -> [(&'static str, At); 3] {
    let state = field("state", Kind::Text, "Which login it is, as `auth_url` began it.");
    let client_nonce = field("client_nonce", Kind::Text, "What the program said to `auth_url`.");
    let begin = At::new("Begins a login at the issuer, and says where somebody goes for it.")
        .write(Action::Login, begin::auth_url)
        .fields(&[
            field(
                "role",
                Kind::Text,
                "As which role; else as the mount's default one.",
            ),
            field(
                "redirect_uri",
                Kind::Text,
                "Where the browser is to be sent back to.",
            ),
            field(
                "client_nonce",
                Kind::Text,
                "What the program will say again, so that nobody else can finish the login.",
            ),
        ])
        .with_options(RouteOptions::LOGIN);
    let callback = At::new(
        "Finishes a login with what the issuer gave to the browser: `state`, `code` and `client_nonce`.",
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
    let poll = At::new("Finishes the login of a device once somebody has agreed to it.")
        .write(Action::Login, finish::poll)
        .fields(&[state, client_nonce])
        .with_options(RouteOptions::LOGIN);
    [
        ("/jwt/oidc/auth_url", begin),
        ("/jwt/oidc/callback", callback),
        ("/jwt/oidc/poll", poll),
    ]
}
