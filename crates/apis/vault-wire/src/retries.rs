//! Returns Vault's 500 for the errors that a retry can resolve.
//!
//! Vault's clients retry a 500, and configurations rely on that without knowing it: Terraform requests a certificate while its CA is
//! still being generated. Handlers return 400 or 424, because the node has not failed. Metrics count that status, and Conclave's own
//! clients get it, because released ones derive their exit code from it. The 500 has no `Retry-After`, which would mean an outage.

use axum::{extract::Request, response::Response};
use conclave_server::{CountedAs, RequestContext};
use conclave_types::{
    name::matches_glob,
    reason::{
        REASON_HEADER,
        Reason::{self, AlreadyInUse, DependencyFailed, KeyNotFound, NotReady, UserNotFound},
    },
};
use hyper::{StatusCode, header::USER_AGENT};

/// The routes at which Vault returns 500 for these reasons. `*` is any text. Elsewhere its 400 stays, which clients may expect.
const RETRIED: &[(&str, &[Reason])] = &[
    ("/approle/role/*", &[AlreadyInUse]),
    ("/auth-aws/config/rotate-root", &[DependencyFailed]),
    ("/auth-ldap/login/*", &[DependencyFailed]),
    ("/aws/config/rotate-root", &[DependencyFailed]),
    ("/database/creds/*", &[NotReady, DependencyFailed]),
    ("/database/reset/*", &[NotReady]),
    ("/database/rotate-*", &[NotReady, DependencyFailed]),
    ("/database/static-roles/*", &[NotReady, DependencyFailed]),
    ("/github/*", &[NotReady, DependencyFailed]),
    ("/kubernetes/login", &[NotReady]),
    ("/pki*/issue/*", &[NotReady]),
    ("/pki*/sign-intermediate", &[NotReady]),
    ("/pki*/sign-self-issued", &[NotReady]),
    ("/pki*/sign-verbatim*", &[NotReady]),
    ("/pki*/sign/*", &[NotReady]),
    ("/pki/config/acme", &[NotReady]),
    ("/pki/issuer/{issuer_ref}", &[NotReady]),
    ("/pki/issuer/*/revoke", &[NotReady]),
    ("/pki/issuers/generate/root/*", &[NotReady]),
    ("/pki/key/*", &[NotReady]),
    ("/pki/root/generate/*", &[NotReady]),
    ("/pki/root/rotate/*", &[NotReady]),
    ("/ssh/issue/*", &[NotReady]),
    ("/ssh/sign/*", &[NotReady]),
    ("/sys/plugins/reload/backend", &[NotReady]),
    ("/token/renew*", &[NotReady, DependencyFailed]),
    ("/transit/backup/*", &[KeyNotFound]),
    ("/transit/byok-export/*", &[NotReady]),
    ("/transit/keys/*/import_version", &[NotReady]),
    ("/userpass/users/*", &[UserNotFound]),
];

/// Whether a request is from the CLI, the Rust client, the console or a task.
pub fn is_from_conclave(request: &Request) -> bool {
    let context = RequestContext::of(request.extensions());
    let user_agent = request.headers().get(USER_AGENT);
    context.is_step
        || context.is_from_console()
        || user_agent.is_some_and(|name| name.as_bytes().starts_with(b"conclave/"))
}

/// Makes a response a 500 if Vault's clients should retry it. `route` is the pattern in the route table.
pub fn use_vaults_status(route: &str, response: &mut Response) {
    let status = response.status();
    if !matches!(status, StatusCode::BAD_REQUEST | StatusCode::FAILED_DEPENDENCY) {
        return;
    }
    let code = response.headers().get(REASON_HEADER);
    let reason = code.map_or(Reason::Other, |code| Reason::from_code(code.as_bytes()));
    if RETRIED
        .iter()
        .any(|(pattern, reasons)| reasons.contains(&reason) && matches_glob(pattern, route))
    {
        *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        response.extensions_mut().insert(CountedAs(status));
    }
}
