//! The settings of single sign-on, and the Vault objects that follow from them.

use crate::{
    TaskError,
    node::{Discovery, Facts},
    setup::{
        SSO_ROLE,
        auth_mounts::AuthMount,
        input,
        objects::{OwnedObject, SecretField},
        provider_groups,
    },
};
use conclave_proto::tasks::{
    GOOGLE_ISSUER, GROUPS_KEY, READABLE_NAME_KEY, SecretText, SetupStatus,
    sso::{Sso, SsoRequest, SsoSettings},
};
use conclave_types::credential;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The redirect address of `conclave login` and of Vault's CLI.
const CLI_REDIRECT_URI: &str = "http://localhost:8250/oidc/callback";
/// A provider reports a person's groups only at a login, so this is how long a removal from one can go unnoticed.
pub(super) const TOKEN_TTL_S: u64 = 8 * 60 * 60;
/// The limit for scopes, and for required claims.
const ITEMS_MAX: usize = 32;

/// The settings as the policy's header holds them.
#[derive(Deserialize, Serialize)]
pub(super) struct StoredSso {
    #[serde(flatten)]
    pub(super) settings: SsoSettings,
    /// The provider's signing algorithms. Empty if it offers RS256, which is the default.
    #[serde(default)]
    pub(super) algorithms: Vec<String>,
}

impl StoredSso {
    /// Validates a request. [`Self::complete`] adds what depends on the provider.
    pub(super) fn from_request(request: &SsoRequest, facts: &Facts) -> Result<Self, TaskError> {
        let or_default = |text: &Option<String>, default: &str| text.as_deref().unwrap_or(default).to_owned();
        let mut settings = SsoSettings {
            issuer: request.issuer.clone(),
            issuer_ca: request
                .issuer_ca
                .as_deref()
                .map(|ca| ca.trim().replace("\r\n", "\n"))
                .filter(|ca| !ca.is_empty()),
            client_id: request.client_id.clone(),
            admin_groups: provider_groups::validate(&request.admin_groups)?,
            admin_users: Vec::new(),
            addresses: input::addresses(&request.addresses, facts)?,
            scopes: request.scopes.clone().unwrap_or_default(),
            groups_claim: or_default(&request.groups_claim, "groups"),
            name_claim: or_default(&request.name_claim, "email"),
            required_claims: request.required_claims.clone(),
            path: input::auth_path(&or_default(&request.path, "oidc"))?,
        };
        if !facts.serves_console {
            settings.addresses.clear();
        }
        settings.addresses.sort_unstable();
        settings.scopes.retain(|scope| scope != "openid");
        settings.scopes.sort_unstable();
        settings.scopes.dedup();
        check(&settings)?;
        Ok(Self {
            settings,
            algorithms: Vec::new(),
        })
    }

    /// Chooses the algorithms, and with `chooses_scopes` the scopes. Providers reject a scope that they do not know.
    pub(super) fn complete(&mut self, discovery: &Discovery, chooses_scopes: bool) -> Result<(), TaskError> {
        if !discovery.has_browser_login {
            return Err(TaskError::invalid(
                "the provider's discovery document has no authorization endpoint or no token endpoint, so people cannot log in",
            ));
        }
        if chooses_scopes {
            // The list is optional, and the standard defines the other two.
            let is_offered = |scope: &&str| match &discovery.scopes[..] {
                [] => *scope != "groups",
                scopes => scopes.iter().any(|offered| offered == scope),
            };
            self.settings.scopes = ["email", "groups", "profile"]
                .into_iter()
                .filter(is_offered)
                .map(str::to_owned)
                .collect();
        }
        if !discovery.algorithms.iter().any(|name| name == "RS256") {
            self.algorithms.clone_from(&discovery.algorithms);
        }
        Ok(())
    }

    pub(super) fn describe(self, status: SetupStatus) -> Sso {
        Sso {
            redirect_uris: self.redirect_uris(),
            settings: self.settings,
            status,
        }
    }

    fn redirect_uris(&self) -> Vec<String> {
        let SsoSettings { addresses, path, .. } = &self.settings;
        let console_uris = addresses
            .iter()
            .map(|address| format!("{address}/ui/vault/auth/{path}/oidc/callback"));
        console_uris.chain([CLI_REDIRECT_URI.to_owned()]).collect()
    }

    pub(super) fn config(
        &self,
        mount: &AuthMount,
        client_secret: Option<SecretText>,
    ) -> Result<OwnedObject, TaskError> {
        let value = client_secret.map(|secret| SecretText::new(credential::trim(secret.as_str())));
        if value
            .as_ref()
            .is_some_and(|secret| secret.as_str().is_empty() || secret.as_str().contains(char::is_control))
        {
            return Err(TaskError::invalid("the client secret must be one line of text"));
        }
        Ok(OwnedObject {
            path: mount.config_path(),
            data: json!({
                "oidc_discovery_url": self.settings.issuer,
                "oidc_discovery_ca_pem": self.settings.issuer_ca.as_deref().unwrap_or_default(),
                "oidc_client_id": self.settings.client_id,
                "jwt_supported_algs": self.algorithms,
                "default_role": SSO_ROLE,
                "namespace_in_state": true,
            }),
            secret: Some(SecretField {
                name: "oidc_client_secret",
                value,
            }),
        })
    }

    /// The role gives only the `default` policy. All other access comes from groups.
    pub(super) fn role(&self) -> OwnedObject {
        let settings = &self.settings;
        let mut mappings = json!({ "email": "email", "preferred_username": "username" });
        // A claim can be mapped only once by its name, and once more by its pointer.
        let name_pointer = match settings.name_claim.as_str() {
            pointer if pointer.starts_with('/') => pointer.to_owned(),
            claim => format!("/{}", claim.replace('~', "~0").replace('/', "~1")),
        };
        mappings[name_pointer] = json!(READABLE_NAME_KEY);
        let data = json!({
            "role_type": "oidc",
            "callback_mode": "client",
            "user_claim": "sub",
            "groups_claim": settings.groups_claim,
            "claim_mappings": mappings,
            "alias_metadata": { GROUPS_KEY: "optional" },
            "bound_claims": settings.required_claims,
            "bound_claims_type": "string",
            "oidc_scopes": settings.scopes,
            "allowed_redirect_uris": self.redirect_uris(),
            "token_type": "default",
            "token_ttl": TOKEN_TTL_S,
            "token_max_ttl": TOKEN_TTL_S,
        });
        OwnedObject::new(format!("auth/{}/role/{SSO_ROLE}", settings.path), data)
    }

    pub(super) fn warnings(&self, mount: &AuthMount, namespace_option: &str) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.settings.issuer == GOOGLE_ISSUER && !self.settings.required_claims.contains_key("hd") {
            warnings.push(
                "unless the OAuth client is internal, any Google account can log in; --require-claim hd=YOUR_DOMAIN prevents that"
                    .to_owned(),
            );
        }
        if !mount.is_listed {
            warnings.push(format!(
                "the console's login page offers this method by itself only after `conclave auth update {} --listed true{namespace_option}`",
                mount.path
            ));
        }
        warnings
    }
}

fn check(settings: &SsoSettings) -> Result<(), TaskError> {
    input::check_text("issuer", &settings.issuer)?;
    if settings.issuer.contains("/.well-known/") {
        return Err(input::rejection(
            "issuer",
            &settings.issuer,
            "leave out /.well-known/openid-configuration",
        ));
    }
    input::check_text("client ID", &settings.client_id)?;
    input::check_count("scopes", settings.scopes.len(), ITEMS_MAX)?;
    input::check_count("required claims", settings.required_claims.len(), ITEMS_MAX)?;
    for scope in &settings.scopes {
        input::check_literal("scope", scope)?;
    }
    for claim in settings
        .required_claims
        .keys()
        .chain([&settings.groups_claim, &settings.name_claim])
    {
        input::check_literal("claim", claim)?;
    }
    for value in settings.required_claims.values() {
        input::check_literal("value of a claim", value)?;
    }
    if settings.issuer == GOOGLE_ISSUER
        && !settings.admin_groups.is_empty()
        && settings.groups_claim == "groups"
    {
        return Err(TaskError::invalid(
            "Google's ID tokens have no groups, so nobody would be in the administrators' group; leave it out, and name people \
             with --admin-user after their first login",
        ));
    }
    Ok(())
}
