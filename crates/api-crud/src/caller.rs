//! Who calls: whoever the identity provider's token says it is. In a cluster for development that asks for none, whoever
//! comes without one is who the connection says. A key of Tailscale's API is as good as a token.

use super::{errors::Refusal, foreseen::Foreseen};
use axum::extract::FromRequestParts;
use conclave_api::{Edge, admission, keyed};
use conclave_cluster::model::Action;
use conclave_identity::{
    CrudSettings, Identity, Unidentified,
    jwt::{Algorithm, Claims, Expected, Jwt, Keys, VerifyError, each},
};
use conclave_server::Arrival;
use conclave_service::operations::{Caller, Dialect, OperationError};
use conclave_types::grants::{Principal, PrincipalKind};
use hyper::http::request::Parts;
use jiff::Timestamp;
use serde_json::Value;
use std::{net::IpAddr, sync::Arc};

/// A call whose caller is known and within its limits. To be had before the body is read.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) edge: Arc<Edge>,
    pub(super) caller: Caller,
    /// What the caller's token says. `None`: there is none, and none is needed.
    pub(super) claims: Option<Arc<Claims>>,
    /// What was decided already, with others of the same request.
    pub(super) foreseen: Option<Arc<Foreseen>>,
}

impl FromRequestParts<Arc<Edge>> for Call {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, edge: &Arc<Edge>) -> Result<Self, Refusal> {
        let action = Arrival::of(&parts.extensions)
            .asked()
            .action
            .unwrap_or(Action::Info);
        // Whoever comes to a sealed node is told that, and not that nobody knows him.
        let keyring = edge.sealer.keyring_by(edge.deadline()).await;
        keyring.map_err(OperationError::from)?;
        let needs_token = edge.crud.needs_token || !edge.identifier.is_for_development();
        // Where nobody needs one, and none could be checked, it is not looked at.
        let is_looked_at = needs_token || edge.crud.provider.is_some();
        let presented = keyed::bearer(&parts.headers);
        let presented = presented.filter(|token| is_looked_at || keyed::is_one(token.as_bytes()));
        let (caller, claims) = match presented {
            // What is granted to it decides, also where a decision point is asked about each request.
            Some(key) if keyed::is_one(key.as_bytes()) => {
                let admitting = keyed::admit(edge, parts, key.as_bytes(), Dialect::Crud, action);
                (Box::pin(admitting).await?, None)
            }
            None if needs_token => {
                // It is logged and counted there.
                let missing = Err(Unidentified::TokenMissing);
                let _ = admission::admit_as(edge, parts, missing, Dialect::Crud, action);
                return Err(Refusal::TokenMissing);
            }
            None => (admission::admit(edge, parts, Dialect::Crud, action).await?, None),
            Some(token) => {
                let from = Arrival::of(&parts.extensions).connection.remote.ip();
                let verified = verify(edge, token, from).await;
                if let Err(Refusal::TokenInvalid(_)) = &verified {
                    let unknown = Err(Unidentified::TokenUnknown);
                    let _ = admission::admit_as(edge, parts, unknown, Dialect::Crud, action);
                }
                let (principal, claims) = verified?;
                let identity = Identity {
                    grants: match &edge.crud.decision_point {
                        // It decides about each request, and about nothing but secrets.
                        Some(_) => Arc::new(edge.grants.of(&principal).with_every_secret()),
                        None => edge.grants.of(&principal),
                    },
                    principal,
                    device: None,
                };
                let caller = admission::admit_as(edge, parts, Ok(identity), Dialect::Crud, action)?;
                (
                    admission::resolve_mounts(edge, caller).await?,
                    Some(Arc::new(claims)),
                )
            }
        };
        Ok(Self {
            edge: edge.clone(),
            caller,
            claims,
            foreseen: None,
        })
    }
}

impl Call {
    /// Who the caller is, as the identity provider says it.
    pub(super) fn subject(&self) -> String {
        let subject = self.claims.as_ref().and_then(|claims| claims.text("sub"));
        subject.map_or_else(|| self.caller.principal.to_string(), ToOwned::to_owned)
    }

    /// Whether the caller's token has a scope, or needs none: in `scope`, a text of several or a list, or in `scp`.
    pub(super) fn has_scope(&self, scope: &str) -> bool {
        let Some(claims) = &self.claims else { return true };
        if !self.edge.crud.needs_scope && self.edge.identifier.is_for_development() {
            return true;
        }
        let says = |claim: &str| {
            let said = claims.named(claim).map(each).unwrap_or_default();
            let mut texts = said.iter().filter_map(Value::as_str);
            texts.any(|text| text.split(' ').any(|one| one == scope))
        };
        says("scope") || says("scp")
    }
}

/// Whom a token is about, if the identity provider signed it, for us, and for now.
async fn verify(edge: &Edge, token: &str, from: IpAddr) -> Result<(Principal, Claims), Refusal> {
    let invalid = |reason: &dyn std::fmt::Display| Refusal::TokenInvalid(reason.to_string());
    let CrudSettings {
        provider, audiences, ..
    } = &edge.crud;
    let Some(provider) = provider else {
        return Err(invalid(
            &"no identity provider is configured here (crud.issuer): no token counts",
        ));
    };
    let jwt = Jwt::read(token).map_err(|error| invalid(&error))?;
    let keys = Keys::Published(provider.keys.clone());
    let providers = edge.identifier.providers();
    // To ask the provider is work, and whoever makes up keys has it done only so often.
    let is_asked = !providers.hold_key_of(&jwt, &keys);
    if is_asked {
        edge.guesses.allow(from)?;
    }
    let verified = providers
        .verify(&jwt, &keys, &Algorithm::ALL, edge.deadline())
        .await;
    if is_asked && matches!(verified, Err(VerifyError::Jwt(_))) {
        edge.guesses.count(from);
    }
    let claims = verified.map_err(|error| match error {
        VerifyError::Jwt(error) => invalid(&error),
        // Where it is and what is wrong stands in the log: the caller is nobody yet.
        VerifyError::Provider(_) => Refusal::ProviderUnavailable,
    })?;
    let says_for_whom = claims.audiences().is_none_or(|audiences| !audiences.is_empty());
    let expected = Expected {
        issuer: &provider.issuer,
        audiences: if says_for_whom { audiences } else { &[] },
        ..Expected::default()
    };
    let now_s = Timestamp::now().as_second();
    expected.check(&claims, now_s).map_err(|error| invalid(&error))?;
    claims.require_expiry().map_err(|error| invalid(&error))?;
    let subject = claims.text("sub").unwrap_or_default();
    let principal = Principal::new(PrincipalKind::Jwt, subject);
    let principal = principal.map_err(|error| invalid(&format!("invalid subject (sub) claim: {error}")))?;
    Ok((principal, claims))
}
