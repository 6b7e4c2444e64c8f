//! What the filtered lists of tokens, entities and users share.
//!
//! A search that has no index, or builds one, reads every record. One request reads for a limited time, and
//! its response names the record after which the next one continues.

use crate::{call::Call, errors::VaultError, listing, policies::acl_for_token, query};
use conclave_identity::PreconditionGranularity;
use conclave_vault_policy::{Acl, Operation, Parameters, Request};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const RESULTS_MAX: usize = 1_000;
const SCAN_TIME_MAX: Duration = Duration::from_secs(1);

/// The bounds of one request.
pub(crate) struct SearchBounds {
    pub(crate) after: Option<String>,
    pub(crate) limit: usize,
    ends_at: Instant,
}

impl SearchBounds {
    /// Reads `after` and `limit`, and starts the clock.
    ///
    /// # Errors
    /// The caller's policy hides some keys of this list. A cursor could reveal them, and an empty result would mislead.
    pub(crate) fn begin(call: &Call, acl: Option<&Acl>) -> Result<Self, VaultError> {
        let path = format!("{}/", call.address.path.trim_end_matches('/'));
        let decision = acl.and_then(|acl| acl.decide(&request(call, Operation::List, &path)));
        // A rule that requires `limit` or wrapping allows only the request as it was sent.
        if call.bearer.has_keys_filter() || decision.is_some_and(|decision| decision.keys.is_some()) {
            return Err(VaultError::Forbidden(
                "permission denied: a search needs a rule that does not filter the list's keys".to_owned(),
            ));
        }
        Ok(Self {
            after: query::parameter(call.query(), "after").filter(|after| !after.is_empty()),
            limit: listing::limit(call)?.unwrap_or(RESULTS_MAX).min(RESULTS_MAX),
            ends_at: Instant::now() + SCAN_TIME_MAX,
        })
    }

    /// Whether the request must stop, with this many results.
    pub(crate) fn is_reached(&self, result_count: usize) -> bool {
        result_count >= self.limit || Instant::now() >= self.ends_at
    }
}

/// The caller's policies, compiled again because those of the admission may be older than the listing's audit entry. `None`
/// for a root token.
pub(crate) async fn current_acl(call: &Call) -> Result<Option<Arc<Acl>>, VaultError> {
    let token = call.bearer.token.as_ref();
    let Some(token) = token.filter(|token| !token.content.is_root()) else {
        return Ok(None);
    };
    let (namespace, granularity) = (&call.bearer.namespace, PreconditionGranularity::Namespaces);
    let (acl, _) = acl_for_token(&call.app, namespace, &token.content, granularity, call.deadline()).await?;
    Ok(Some(acl))
}

/// A request without parameters in the call's namespace.
pub(crate) fn request<'r>(call: &'r Call, operation: Operation, path: &'r str) -> Request<'r> {
    Request {
        namespace: &call.address.namespace.path,
        path,
        operation,
        parameters: Parameters::None,
        wrap_for: None,
    }
}

/// All values of a query parameter.
pub(crate) fn parameters(call: &Call, name: &str) -> Vec<String> {
    let pairs = form_urlencoded::parse(call.query().unwrap_or_default().as_bytes());
    let pairs = pairs.filter(|(key, _)| key == name);
    pairs.map(|(_, value)| value.into_owned()).collect()
}
