//! Tokens for OAuth clients (RFC 6749, 4.4): whoever presents a client's secret gets one for an hour.

use super::{
    Answered,
    caller::basic,
    errors::{OauthError, Refusal},
    fields::read_body,
};
use axum::extract::{FromRequest, Request};
use conclave_api::{Answer, Edge, admission};
use conclave_cluster::model::Action;
use conclave_identity::{Identity, Unidentified};
use conclave_proto::tailnet_rights::{Scopes, TailnetRights};
use conclave_server::Arrival;
use conclave_service::{
    leases::{AccessToken, OauthClient},
    operations::{Caller, Dialect, OperationError},
};
use conclave_types::{
    grants::{Grants, Principal, PrincipalKind},
    name::{Tag, Tags},
};
use hyper::{
    HeaderMap, StatusCode,
    header::{CACHE_CONTROL, HeaderValue, PRAGMA},
    http::request::Parts,
};
use serde::Serialize;
use std::sync::Arc;
use zeroize::Zeroizing;

/// A client that is known by its secret, and what else its request says.
pub(super) struct Asking {
    edge: Arc<Edge>,
    caller: Caller,
    client_id: Arc<str>,
    client: OauthClient,
    form: Form,
}

#[derive(Serialize)]
struct Token<'a> {
    access_token: &'a str,
    token_type: &'static str,
    expires_in: u64,
    scope: String,
}

/// Who asks stands in the body, where it does not stand in a header: so it is read before anybody is known.
impl FromRequest<Arc<Edge>> for Asking {
    type Rejection = Refusal;

    async fn from_request(request: Request, edge: &Arc<Edge>) -> Result<Self, Refusal> {
        let (parts, _) = request.into_parts();
        let deadline = edge.deadline();
        // Without its keys a node knows nobody, and must not say that there is none.
        let keyring = edge.sealer.keyring_by(deadline).await;
        keyring.map_err(OperationError::from)?;
        let arrival = Arrival::of(&parts.extensions);
        let from = arrival.connection.remote.ip();
        edge.guesses.allow(from)?;
        admission::admit_anybody(edge, &parts, Dialect::Tailscale, Action::Login)?;
        let form = Form::read(&read_body(edge, arrival).await?)?;
        let secret = secret(&parts.headers, &form)?;
        let found = edge
            .leases
            .oauth_client(secret.as_bytes(), from, deadline)
            .await?;
        let Some((client_id, client, basis)) = found else {
            edge.guesses.count(from);
            // It is logged and counted there.
            let _ = admit(edge, &parts, Err(Unidentified::TokenUnknown));
            let help = "there is no OAuth client with this secret, or no longer";
            return Err(refused(OauthError::InvalidClient, help));
        };
        let principal = Principal::new(PrincipalKind::Key, &client_id);
        let identity = Identity {
            principal: principal.expect("ids of keys are short and plain"),
            device: None,
            grants: Arc::new(Grants::all()),
        };
        let caller = Caller {
            basis,
            ..admit(edge, &parts, Ok(identity))?
        };
        Ok(Self {
            edge: edge.clone(),
            caller,
            client_id,
            client,
            form,
        })
    }
}

fn admit(edge: &Edge, parts: &Parts, identified: Result<Identity, Unidentified>) -> Result<Caller, Refusal> {
    let admitted = admission::admit_as(edge, parts, identified, Dialect::Tailscale, Action::Login);
    Ok(admitted?)
}

/// Gives the client a token with all that it has, or with the scopes and tags that it asks for.
pub(super) async fn token(asking: Asking) -> Answered {
    let Asking {
        edge,
        caller,
        client_id,
        client,
        form,
    } = asking;
    let rights = wanted(&form, &client.rights)?;
    let scope = rights.scopes.to_string();
    let made = edge
        .leases
        .make_token(&caller, (&client_id, client.tokens), rights, edge.deadline())
        .await;
    let made = made.map_err(|error| match error {
        // The client was changed meanwhile: whoever asks again comes after that.
        OperationError::NotFound => OperationError::JudgedAnew,
        error => error,
    })?;
    let token = Token {
        access_token: &made.bearer,
        token_type: "Bearer",
        expires_in: AccessToken::LIFETIME.as_secs(),
        scope,
    };
    Ok(Answer::json(StatusCode::OK, &token)
        .with_header(CACHE_CONTROL, HeaderValue::from_static("no-store"))
        .with_header(PRAGMA, HeaderValue::from_static("no-cache")))
}

/// What a request's form says.
struct Form {
    grant_type: Option<String>,
    scope: Option<String>,
    tags: Option<String>,
    /// What is there for a client's id is not looked at: its secret says which one it is, and Tailscale's own programs send
    /// some text.
    client_secret: Option<Zeroizing<String>>,
}

impl Form {
    fn read(body: &[u8]) -> Result<Self, Refusal> {
        let mut form = Self {
            grant_type: None,
            scope: None,
            tags: None,
            client_secret: None,
        };
        for (name, value) in form_urlencoded::parse(body) {
            let is_new = match &*name {
                "grant_type" => form.grant_type.replace(value.into_owned()).is_none(),
                "scope" => form.scope.replace(value.into_owned()).is_none(),
                "tags" => form.tags.replace(value.into_owned()).is_none(),
                "client_secret" => {
                    let secret = Zeroizing::new(value.into_owned());
                    form.client_secret.replace(secret).is_none()
                }
                _ => true,
            };
            if !is_new {
                let help = format!("{name} stands twice in the form");
                return Err(refused(OauthError::InvalidRequest, &help));
            }
        }
        Ok(form)
    }
}

/// The client's secret: in the form, or as the password of basic authentication.
fn secret(headers: &HeaderMap, form: &Form) -> Result<Zeroizing<String>, Refusal> {
    let in_form = form.client_secret.clone().filter(|secret| !secret.is_empty());
    match (basic(headers), in_form) {
        (Some(_), Some(_)) => {
            let help = "the client's secret stands in the form and in a header: one is enough";
            Err(refused(OauthError::InvalidRequest, help))
        }
        // Both are encoded once more there (2.3.1), and neither has anything that this would change.
        (Some((_, password)), None) => Ok(password),
        (None, Some(secret)) => Ok(secret),
        (None, None) => {
            let help = "the client's secret is missing: client_secret in the form, or basic authentication";
            Err(refused(OauthError::InvalidClient, help))
        }
    }
}

/// What the token is to have: what is asked for, if the client has it.
fn wanted(form: &Form, held: &TailnetRights) -> Result<TailnetRights, Refusal> {
    // Tailscale's own examples say none.
    if form
        .grant_type
        .as_deref()
        .is_some_and(|kind| kind != "client_credentials")
    {
        let help = "grant_type has to be client_credentials";
        return Err(refused(OauthError::UnsupportedGrantType, help));
    }
    let invalid = |help: &dyn std::fmt::Display| refused(OauthError::InvalidScope, &help.to_string());
    let said = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
    let scopes = match said(&form.scope) {
        Some(text) => text.parse::<Scopes>().map_err(|error| invalid(&error))?,
        None => held.scopes.clone(),
    };
    let tags = match said(&form.tags) {
        Some(text) => {
            let tags = text.split_whitespace().map(str::parse::<Tag>);
            let tags: Vec<_> = tags.collect::<Result<_, _>>().map_err(|error| invalid(&error))?;
            Tags::new(tags).map_err(|error| invalid(&error))?
        }
        None => held.tags.clone(),
    };
    let wanted = TailnetRights { scopes, tags };
    if !wanted.are_within(held) {
        return Err(invalid(&"the client does not have all of these scopes and tags"));
    }
    Ok(wanted)
}

fn refused(code: OauthError, help: &str) -> Refusal {
    let help = help.to_owned();
    Refusal::Oauth { code, help }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held() -> TailnetRights {
        TailnetRights {
            scopes: "auth_keys devices:core:read".parse().expect("scopes"),
            tags: Tags::new(["tag:a".parse().expect("a tag"), "tag:b".parse().expect("a tag")]).expect("two"),
        }
    }

    fn asked(form: &str) -> Result<TailnetRights, OauthError> {
        let wanted = Form::read(form.as_bytes()).and_then(|form| wanted(&form, &held()));
        wanted.map_err(|refusal| match refusal {
            Refusal::Oauth { code, .. } => code,
            _ => panic!("a client reads errors of its own"),
        })
    }

    #[test]
    fn a_token_has_what_is_asked_for_and_the_client_has() {
        for all in ["", "grant_type=client_credentials", "scope=&tags="] {
            assert_eq!(asked(all).expect(all), held());
        }
        let fewer = asked("scope=auth_keys:read&tags=tag:a").expect("fewer");
        assert_eq!(fewer.scopes.to_string(), "auth_keys:read");
        assert!(fewer.are_within(&held()) && !held().are_within(&fewer));
        for (form, code) in [
            ("grant_type=password", OauthError::UnsupportedGrantType),
            ("scope=all", OauthError::InvalidScope),
            ("scope=unheard", OauthError::InvalidScope),
            ("tags=tag:c", OauthError::InvalidScope),
            ("tags=a", OauthError::InvalidScope),
            ("scope=auth_keys&scope=auth_keys", OauthError::InvalidRequest),
        ] {
            assert_eq!(asked(form), Err(code), "{form}");
        }
    }
}
