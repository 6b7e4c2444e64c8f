//! Authorizations and their challenges. The node that a client asks runs the validation, and stores the result for all.

use super::{
    orders::{self, OrderWriter, POLL_INTERVAL},
    request::Request,
    response::{AcmeError, with_link},
};
use conclave_acme::{
    ChallengeType, Identifier, Order, OrderUrls, Problem, ProblemType, RateLimit, Validation,
    ValidationPermit, messages,
};
use conclave_api::{ApiResponse, AppState};
use conclave_certificates::Batch;
use conclave_connector::Connector;
use conclave_service::operations::OperationError;
use hyper::StatusCode;
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

const LOG_TARGET: &str = "conclave::pki::acme";

/// How long a request waits for the result, which spares most clients a poll. It occupies one of the few slots for callers
/// without a token.
const RESULT_WAIT: Duration = Duration::from_millis(500);

/// An authorization of the request's account.
struct FoundAuthorization<'a> {
    order_id: &'a str,
    order: Order,
    index: usize,
    identifier: Identifier,
}

fn find<'a>(request: &Request<'_>, id: &'a str) -> Result<FoundAuthorization<'a>, AcmeError> {
    let not_found = || Problem::not_found("the account has no such authorization");
    let (order_id, index) = OrderUrls::split_authorization_id(id).ok_or_else(not_found)?;
    let order = orders::find(request, order_id)?;
    Ok(FoundAuthorization {
        identifier: order.identifier(index).ok_or_else(not_found)?.clone(),
        order_id,
        order,
        index,
    })
}

pub(super) async fn authorization(request: &Request<'_>, id: &str) -> Result<ApiResponse, AcmeError> {
    let FoundAuthorization {
        order_id,
        mut order,
        index,
        ..
    } = find(request, id)?;
    if messages::deactivates_authorization(&request.payload)? {
        let writer = OrderWriter::new(request, order_id)?;
        order = writer
            .change(&|order, snapshot| {
                request.check_nonce(snapshot)?;
                Ok(order
                    .deactivate(index, snapshot.now_ms())
                    .then(|| request.batch()))
            })
            .await?;
    }
    let (urls, now_ms) = (request.directory.order_urls(order_id), request.snapshot.now_ms());
    let response = ApiResponse::json(StatusCode::OK, &order.authorization_json(index, urls, now_ms));
    Ok(with_poll_interval(response, order.is_validating(index, now_ms)))
}

pub(super) async fn challenge(request: &Request<'_>, id: &str, kind: &str) -> Result<ApiResponse, AcmeError> {
    let mut authorization = find(request, id)?;
    let kind = ChallengeType::parse(kind).filter(|kind| kind.applies_to(&authorization.identifier));
    let kind = kind.ok_or_else(|| Problem::not_found("the authorization has no such challenge"))?;
    if messages::starts_validation(&request.payload)?
        && authorization.order.awaits_validation(authorization.index)
    {
        authorization.order = start_validation(request, &authorization, kind).await?;
    }
    let FoundAuthorization {
        order_id,
        order,
        index,
        ..
    } = authorization;
    let (urls, now_ms) = (request.directory.order_urls(order_id), request.snapshot.now_ms());
    let response = ApiResponse::json(StatusCode::OK, &order.challenge_json(index, kind, urls, now_ms));
    let response = with_link(response, &urls.authorization(index), "up");
    Ok(with_poll_interval(response, order.is_validating(index, now_ms)))
}

/// Returns the order with the result if that comes quickly, and otherwise with the running validation.
async fn start_validation(
    request: &Request<'_>,
    authorization: &FoundAuthorization<'_>,
    kind: ChallengeType,
) -> Result<Order, AcmeError> {
    let (directory, index) = (request.directory, authorization.index);
    let app = &directory.call.app;
    let misconfigured = |detail: String| ProblemType::ServerInternal.with(detail);
    let network = directory.config.network(directory.call);
    let (policy, resolver) = network.map_err(|error| misconfigured(error.message()))?;
    let connector = Connector::new(policy, resolver).map_err(|error| misconfigured(error.to_string()))?;
    let is_bound = request.account()?.content.binding.is_some();
    let permit = ValidationPermit::acquire(directory.call.caller.remote.ip(), is_bound, &app.acme)?;
    directory.limit(RateLimit::Validations)?;

    let writer = OrderWriter::new(request, authorization.order_id)?;
    let order = writer
        .change(&|order, snapshot| {
            request.check_nonce(snapshot)?;
            if !order.awaits_validation(index) {
                // Another request came first. The retry of this one only reads.
                return Err(OperationError::Changing.into());
            }
            order.start_validation(index, kind, snapshot.now_ms());
            Ok(Some(request.batch()))
        })
        .await?;
    let validation = Validation {
        kind,
        identifier: authorization.identifier.clone(),
        token: order.token(index),
        account_key: request.key.clone(),
    };
    let app = app.clone();
    // The permit and the validation's timeout bound this task.
    let task = tokio::spawn(async move {
        let _permit = permit;
        validate(&app, &validation, &connector, &writer, index).await
    });
    let finished_order = timeout(RESULT_WAIT, task)
        .await
        .ok()
        .and_then(|result| result.ok()?);
    Ok(finished_order.unwrap_or(order))
}

/// Validates, and stores the result. If that fails, the challenge soon counts as interrupted.
async fn validate(
    app: &Arc<AppState>,
    validation: &Validation,
    connector: &Connector,
    writer: &OrderWriter,
    index: usize,
) -> Option<Order> {
    let result = app
        .stopping
        .run_until_cancelled(validation.run(connector, &app.acme))
        .await?;
    let stored_order = writer
        .change(&|order, snapshot| {
            order.finish_validation(index, result.clone(), snapshot.now_ms());
            Ok(Some(Batch::default()))
        })
        .await;
    if let Err(error) = &stored_order {
        let fault = error.to_problem().detail;
        tracing::warn!(target: LOG_TARGET, fault, "cannot store the result of an ACME validation");
    }
    stored_order.ok()
}

fn with_poll_interval(response: ApiResponse, is_validating: bool) -> ApiResponse {
    if is_validating {
        response.retry_after(POLL_INTERVAL)
    } else {
        response
    }
}
