//! The ACME server of a mount. `conclave-acme` has the protocol; this module has its routes and its state.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | `config/acme` |
//! | `directory` | the role, issuer and URLs of a directory |
//! | `request` | authenticates a signed request |
//! | `accounts`, `orders`, `challenges`, `certificates` | the resources of RFC 8555 and RFC 9773 |
//! | `management` | the routes for operators: binding keys and accounts |
//! | `stored` | the stored items |
//! | `response` | responses and errors |
//!
//! Clients have no token. A request that changes something spends its nonce in the same command. Only changes to accounts,
//! issuance and revocation are audited, and each has a limit, so strangers cannot fill the audit log.

mod accounts;
mod certificates;
mod challenges;
mod config;
mod directory;
mod management;
mod orders;
mod request;
mod response;
mod stored;

pub(crate) use config::{AcmeConfig, excludes_issuer};

use conclave_acme::{Problem, REQUEST_LIMIT_BYTES};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action::{Info, Put};
use conclave_vault::{call::PublicCall, routes::RouteSpec};
use conclave_vault_policy::Operation::{Read, Update};
use directory::Directory;
use futures::FutureExt;
use hyper::{HeaderMap, Method, StatusCode, header::CONTENT_TYPE};
use request::Request;
use response::AcmeError;
use tokio::time::Instant;

/// The path of a resource in each of the four kinds of directory.
macro_rules! in_directories {
    ($resource:literal) => {
        [
            concat!("/pki/acme/", $resource),
            concat!("/pki/roles/{role}/acme/", $resource),
            concat!("/pki/issuer/{issuer_ref}/acme/", $resource),
            concat!("/pki/issuer/{issuer_ref}/roles/{role}/acme/", $resource),
        ]
    };
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let readable = [
        (in_directories!("directory"), "The ACME directory."),
        (in_directories!("new-nonce"), "A nonce for an ACME request."),
        (
            in_directories!("renewal-info/{certificate_id}"),
            "When to renew a certificate.",
        ),
    ];
    let signed = [
        (
            in_directories!("new-account"),
            "Creates or finds an ACME account.",
        ),
        (
            in_directories!("account/{kid}"),
            "Reads, changes or deactivates an ACME account.",
        ),
        (
            in_directories!("key-change"),
            "Replaces the key of an ACME account.",
        ),
        (in_directories!("orders"), "The orders of an ACME account."),
        (
            in_directories!("orders/{cursor}"),
            "Further orders of an ACME account.",
        ),
        (in_directories!("new-order"), "Creates an ACME order."),
        (in_directories!("order/{order_id}"), "An ACME order."),
        (
            in_directories!("order/{order_id}/finalize"),
            "Issues the certificate of an ACME order.",
        ),
        (
            in_directories!("order/{order_id}/cert"),
            "The certificate of an ACME order.",
        ),
        (
            in_directories!("authorization/{auth_id}"),
            "Reads or deactivates an ACME authorization.",
        ),
        (
            in_directories!("challenge/{auth_id}/{challenge_type}"),
            "Reads or validates an ACME challenge.",
        ),
        (
            in_directories!("revoke-cert"),
            "Revokes a certificate for its ACME account or its key.",
        ),
    ];
    // `GET` is public where it has no handler too, so that it gets ACME's 405 and no audited denial.
    let public_route = |description| {
        let route = RouteSpec::new(description)
            .write(Put, serve)
            .public_for(&[Read, Update]);
        route.with_error_format(response::early_error)
    };
    let mut routes = management::routes(in_directories!("new-eab"));
    routes.push(config::route());
    for (paths, description) in readable {
        routes.extend(paths.map(|path| (path, public_route(description).read(Info, serve).with_head())));
    }
    for (paths, description) in signed {
        routes.extend(paths.map(|path| (path, public_route(description))));
    }
    routes
}

async fn serve(call: PublicCall, method: Method, headers: HeaderMap) -> ApiResponse {
    let directory = match Directory::open(&call).await {
        Ok(directory) => directory,
        Err(error) => return error.into_response(),
    };
    let result = match method {
        Method::GET | Method::HEAD => serve_read(&directory, &method).await,
        _ => serve_signed(&directory, &headers).await,
    };
    directory.finish_response(result.unwrap_or_else(AcmeError::into_response))
}

async fn serve_read(directory: &Directory<'_>, method: &Method) -> Result<ApiResponse, AcmeError> {
    match directory.resource[..] {
        ["directory"] => Ok(ApiResponse::json(StatusCode::OK, &directory.to_json())),
        ["new-nonce"] if *method == Method::GET => Ok(ApiResponse::empty(StatusCode::NO_CONTENT)),
        ["new-nonce"] => Ok(ApiResponse::empty(StatusCode::OK)),
        ["renewal-info", id] => certificates::renewal_information(directory, id).await,
        _ => Err(Problem::not_found("there is no such ACME resource").into()),
    }
}

async fn serve_signed(directory: &Directory<'_>, headers: &HeaderMap) -> Result<ApiResponse, AcmeError> {
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("application/jose+json")) {
        let problem = Problem::malformed("the Content-Type must be application/jose+json");
        return Err(problem.with_status(415).into());
    }
    let body = directory.call.read_raw_body(REQUEST_LIMIT_BYTES).await?;
    let deadline = directory.call.deadline();
    loop {
        match try_signed(directory, &body).boxed().await {
            Err(error) if error.is_conflict() && Instant::now() < deadline => {}
            result => return result,
        }
    }
}

async fn try_signed(directory: &Directory<'_>, body: &[u8]) -> Result<ApiResponse, AcmeError> {
    let request = Request::authenticate(directory, body).await?;
    match directory.resource[..] {
        ["new-account"] => accounts::create(&request).await,
        ["account", id] => accounts::update(&request, id).await,
        ["key-change"] => accounts::change_key(&request).await,
        ["orders"] => orders::list(&request, None).await,
        ["orders", cursor] => orders::list(&request, Some(cursor)).await,
        ["new-order"] => orders::create(&request).await,
        ["order", id] => orders::read(&request, id),
        ["order", id, "finalize"] => certificates::finalize(&request, id).await,
        ["order", id, "cert"] => certificates::download(&request, id),
        ["authorization", id] => challenges::authorization(&request, id).await,
        ["challenge", id, kind] => challenges::challenge(&request, id, kind).await,
        ["revoke-cert"] => certificates::revoke(&request).await,
        _ => {
            request.require_no_payload()?;
            serve_read(directory, &Method::POST).await
        }
    }
}
