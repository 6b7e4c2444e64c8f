//! Validates an authorization request, as far as that does not depend on the user.

use crate::{
    client::{ClientIndex, ClientType, NamedClient},
    oauth_error::{EndpointError, ErrorCode},
    pkce::Challenge,
    provider::Provider,
    redirect_uri, resource,
    scope::OPENID,
};
use conclave_catalog::registry::Records;
use conclave_vault::{
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const PARAMETER_BYTES_MAX: usize = 8192;
const NONCE_BYTES_MAX: usize = 1024;
/// How recent a login must be to count as the new one that `prompt=login` and `max_age=0` ask for.
const NEW_LOGIN_MAX_AGE_S: u64 = 60;

pub(crate) const FIELDS: [Field; 13] = [
    field("client_id", Kind::Text, "The client's ID.").required(),
    field("redirect_uri", Kind::Text, "One of the client's redirect URIs.").required(),
    field("response_type", Kind::Text, "Must be `code`.").required(),
    field("response_mode", Kind::Text, "Must be `query`, if it is given."),
    field(
        "scope",
        Kind::Text,
        "The scopes, separated by spaces, with `openid`. Unsupported ones are left out.",
    )
    .required(),
    field("state", Kind::Text, "A value that the response repeats."),
    field("nonce", Kind::Text, "A value that the ID token repeats."),
    field(
        "max_age",
        Kind::Integer,
        "How many seconds ago the user must have logged in, at most.",
    ),
    field(
        "prompt",
        Kind::Text,
        "`none`, or any of `login`, `consent` and `select_account`.",
    ),
    field(
        "code_challenge",
        Kind::Text,
        "The PKCE challenge. Public clients need one.",
    ),
    field("code_challenge_method", Kind::Text, "`S256` or `plain`.").default_json("\"plain\""),
    field("request", Kind::Text, "Request objects are not supported.").rejected_by_handler(),
    field("request_uri", Kind::Text, "Request objects are not supported.").rejected_by_handler(),
];

/// The values of [`FIELDS`]. An empty one counts as missing (RFC 6749, section 3.1).
pub(crate) struct Parameters {
    values: BTreeMap<&'static str, String>,
    /// A parameter that the query has twice. Policies and the handler might not read the same one.
    repeated_name: Option<&'static str>,
}

/// A request whose client and redirect URI are valid, so that other errors may be sent there.
pub(crate) struct TrustedRequest {
    pub(crate) client: NamedClient,
    pub(crate) redirect_uri: String,
    provider: Arc<Provider>,
}

/// What a valid request asks for.
pub(crate) struct RequestedAccess {
    pub(crate) scopes: BTreeSet<String>,
    pub(crate) nonce: Option<String>,
    pub(crate) challenge: Option<Challenge>,
    pub(crate) max_age_s: Option<u64>,
}

impl Parameters {
    pub(crate) fn from_query(query: Option<&str>) -> Self {
        let (mut values, mut repeated_name) = (BTreeMap::new(), None);
        for (name, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            if let Some(field) = FIELDS.iter().find(|field| field.name == name)
                && values.insert(field.name, value.into_owned()).is_some()
            {
                repeated_name = Some(field.name);
            }
        }
        Self {
            values,
            repeated_name,
        }
    }

    pub(crate) fn from_body(fields: &Fields) -> Result<Self, VaultError> {
        let mut values = BTreeMap::new();
        for Field { name, .. } in FIELDS {
            values.extend(fields.string(name)?.map(|value| (name, value.to_string())));
        }
        Ok(Self {
            values,
            repeated_name: None,
        })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    fn required(&self, name: &str) -> Result<&str, EndpointError> {
        let missing = || ErrorCode::InvalidRequest.because(format!("the {name} parameter is required"));
        self.get(name).ok_or_else(missing)
    }

    fn words(&self, name: &str) -> BTreeSet<&str> {
        self.get(name)
            .unwrap_or_default()
            .split_ascii_whitespace()
            .collect()
    }
}

impl TrustedRequest {
    /// An error of this function must never be sent to the redirect URI.
    pub(crate) fn find(
        records: &Records,
        provider_name: &str,
        parameters: &Parameters,
    ) -> Result<Self, EndpointError> {
        if let Some(name) = parameters.repeated_name {
            return Err(ErrorCode::InvalidRequest.because(format!("the {name} parameter is repeated")));
        }
        let client_id = parameters.get("client_id");
        let client_id = client_id
            .ok_or_else(|| ErrorCode::InvalidClientId.because("the client_id parameter is required"))?;
        let client = ClientIndex::of(records)?.get(client_id);
        let client =
            client.ok_or_else(|| ErrorCode::InvalidClientId.because("no client has this client_id"))?;
        let redirect_uri = parameters.required("redirect_uri")?;
        if !redirect_uri::is_registered(redirect_uri, &client.client.redirect_uris) {
            return Err(
                ErrorCode::InvalidRedirectUri.because("the redirect_uri is not registered for the client")
            );
        }
        let provider = resource::find::<Provider>(records, provider_name)?;
        Ok(Self {
            client,
            redirect_uri: redirect_uri.to_owned(),
            provider: provider.ok_or_else(|| ErrorCode::InvalidRequest.because("provider not found"))?,
        })
    }

    pub(crate) fn validate(&self, parameters: &Parameters) -> Result<RequestedAccess, EndpointError> {
        let (client, invalid) = (&self.client.client, |reason: &str| {
            Err(ErrorCode::InvalidRequest.because(reason))
        });
        if !self.provider.allows(&client.id) {
            return Err(ErrorCode::UnauthorizedClient.because("client is not authorized to use the provider"));
        }
        if parameters.get("request").is_some() {
            return Err(ErrorCode::RequestNotSupported.because("request parameter is not supported"));
        }
        if parameters.get("request_uri").is_some() {
            return Err(ErrorCode::RequestUriNotSupported.because("request_uri parameter is not supported"));
        }
        for (name, value) in &parameters.values {
            let bytes_max = if *name == "nonce" {
                NONCE_BYTES_MAX
            } else {
                PARAMETER_BYTES_MAX
            };
            if value.len() > bytes_max {
                return invalid(&format!("the {name} parameter has more than {bytes_max} bytes"));
            }
        }
        let scopes = parameters.words("scope");
        if !scopes.contains(OPENID) {
            return invalid("scope parameter must contain the openid value");
        }
        if parameters.required("response_type")? != "code" {
            return Err(ErrorCode::UnsupportedResponseType.because("unsupported response_type value"));
        }
        if parameters
            .get("response_mode")
            .is_some_and(|mode| mode != "query")
        {
            return invalid("response_mode must be query");
        }
        let challenge = match (
            parameters.get("code_challenge"),
            parameters.get("code_challenge_method"),
        ) {
            (Some(challenge), method) => Some(Challenge::parse(challenge, method)?),
            (None, _) if client.client_type == ClientType::Public => {
                return invalid("PKCE is required for public clients");
            }
            (None, Some("S256")) => return invalid("code_challenge_method needs a code_challenge"),
            (None, _) => None,
        };
        let supported_scopes = self.provider.scopes_supported.iter();
        Ok(RequestedAccess {
            scopes: supported_scopes
                .filter(|scope| scopes.contains(scope.as_str()))
                .cloned()
                .collect(),
            nonce: parameters.get("nonce").map(str::to_owned),
            challenge,
            max_age_s: max_age_s(parameters)?,
        })
    }
}

/// The stricter of `max_age` and `prompt=login`. The authorization page handles the other prompts.
fn max_age_s(parameters: &Parameters) -> Result<Option<u64>, EndpointError> {
    let prompts = parameters.words("prompt");
    let is_interactive = |prompt: &&str| ["login", "consent", "select_account"].contains(prompt);
    if !prompts.iter().all(is_interactive) && !prompts.iter().eq(&["none"]) {
        return Err(ErrorCode::InvalidRequest
            .because("prompt must be none, or any of login, consent and select_account"));
    }
    let max_age_s = match parameters.get("max_age").map(str::parse::<u64>) {
        None => None,
        Some(Ok(0)) => Some(NEW_LOGIN_MAX_AGE_S),
        Some(Ok(max_age_s)) => Some(max_age_s),
        Some(Err(_)) => return Err(ErrorCode::InvalidRequest.because("max_age must be a number of seconds")),
    };
    let new_login_age_s = prompts.contains("login").then_some(NEW_LOGIN_MAX_AGE_S);
    Ok(max_age_s.into_iter().chain(new_login_age_s).min())
}
