//! Response wrapping. The caller gets a single-use token in place of the response, and the first to present
//! that token gets the original response.
//!
//! | module | purpose |
//! |---|---|
//! | `record` | the stored form of a wrapped response |
//! | `stored` | finds wrapped responses for administrators |
//! | `wrap` | replaces a response with a wrapping token |
//! | `unwrap` | looks up, unwraps and rewraps |

mod record;
mod stored;
mod unwrap;
mod wrap;

pub(super) use record::WrappedResponse;
pub use stored::{describe, find_in, scan};
pub use wrap::{WrapRequest, requested_ttl};

use super::{
    address::RequestTarget,
    authenticate,
    fields::{Field, Kind, field},
    routes::{RouteOptions, RouteSpec},
};
use conclave_cluster::model::Action;
use hyper::{Method, http::request::Parts};
use std::sync::LazyLock;

/// The `sys/wrapping` routes, which the `sys/` backend serves.
pub fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Info, Redeem};
    vec![
        (
            "/sys/wrapping/wrap",
            RouteSpec::new("Wraps the request body.")
                .write(Info, wrap::wrap_body)
                .with_data_body(),
        ),
        (
            "/sys/wrapping/lookup",
            RouteSpec::new("Looks up a wrapping token's creation path, creation time and TTL.")
                .read(Info, unwrap::lookup_by_query)
                .write(Info, unwrap::lookup)
                .fields(&TOKEN)
                .with_options(RouteOptions {
                    is_unaudited: true,
                    ..RouteOptions::LOGIN
                }),
        ),
        (
            "/sys/wrapping/unwrap",
            RouteSpec::new("Unwraps a response. A wrapping token can be used once.")
                .write(Redeem, unwrap::unwrap)
                .fields(&TOKEN)
                .with_options(RouteOptions::UNWRAP),
        ),
        (
            "/sys/wrapping/rewrap",
            RouteSpec::new(
                "Wraps a response again with its original TTL, and revokes the old wrapping token.",
            )
            .write(Redeem, unwrap::rewrap)
            .fields(&TOKEN),
        ),
    ]
}

/// The route for a wrapping token's read of `cubbyhole/response`, the deprecated way to unwrap. For any other request,
/// that path is an ordinary cubbyhole secret.
pub(super) fn cubbyhole_route(parts: &Parts) -> Option<&'static RouteSpec> {
    static ROUTE: LazyLock<RouteSpec> = LazyLock::new(|| {
        RouteSpec::new("Unwraps a response, and returns it as text.")
            .read(Action::Redeem, unwrap::unwrap_as_text)
            .with_options(RouteOptions::UNWRAP)
    });
    let is_unwrap = &*RequestTarget::from_extensions(&parts.extensions).path == "cubbyhole/response"
        && parts.method == Method::GET
        && authenticate::token_from_headers(&parts.headers).is_some_and(is_wrapping_token);
    is_unwrap.then(|| &*ROUTE)
}

const TOKEN: [Field; 1] = [field(
    "token",
    Kind::Text,
    "The wrapping token. Default: the request's own token.",
)];

/// The prefix of wrapping tokens. They give access to nothing but their response.
const PREFIX: &str = "w.";

/// Whether a token has the prefix of a wrapping token. It may still be invalid.
pub(super) fn is_wrapping_token(token: &[u8]) -> bool {
    token.starts_with(PREFIX.as_bytes())
}
