//! A seal key in the transit engine of Vault or OpenBao.
//!
//! A call is `encrypt/KEY` or `decrypt/KEY`, with the context as `associated_data`. With an auth method, each call logs in
//! and revokes its token afterwards, so there is no token that could expire between calls. A token from a file is renewed
//! after each call, so the periodic check of the slots keeps a periodic token valid.

mod rejected_login;
mod token_expiry;

use super::{
    WRAPPED_BYTES_MAX,
    http::{self, Reply},
    printable,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_config::{TransitAuth, TransitSeal};
use conclave_files::text;
use conclave_outbound::{ReloadingCertificate, ServerTrust, describe, server_client_builder_with_tls};
use conclave_seal::{Key, ProviderError, SealProvider};
use conclave_types::credential;
use futures::future::{BoxFuture, FutureExt};
use rejected_login::RejectedLogin;
use reqwest::{
    Client, Method, StatusCode, Url,
    header::{CONTENT_TYPE, HeaderValue},
};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use token_expiry::{Renewal, expiry_warning};
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

const LOG_TARGET: &str = "conclave::seal::transit";

const KUBERNETES_TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const CREDENTIAL_BYTES_MAX: u64 = 16 * 1024;

/// The timeout of the renewal or revocation that follows a call.
const TOKEN_REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A transit key, and how to authenticate to its server.
pub(super) struct TransitKey {
    settings: TransitSeal,
    address: Url,
    id: String,
    rejected_login: tokio::sync::Mutex<Option<RejectedLogin>>,
    /// From the last call with a token from a file.
    token_warning: Mutex<Option<String>>,
}

/// The fields that are used of any of Vault's responses.
#[derive(Default, Deserialize)]
struct VaultResponse {
    data: Option<TransitData>,
    auth: Option<IssuedToken>,
    errors: Option<Vec<String>>,
    warnings: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct TransitData {
    ciphertext: Option<String>,
    plaintext: Option<String>,
}

#[derive(Deserialize)]
struct IssuedToken {
    client_token: String,
}

impl TransitKey {
    pub(super) fn new(settings: &TransitSeal) -> Result<Self, String> {
        settings.validate()?;
        let address = http::parse_address("address", &settings.address)?;
        if address.scheme() == "http" && (settings.authority.is_some() || settings.certificate.is_some()) {
            return Err("address: must be an https:// URL if `authority` or `certificate` is set".to_owned());
        }
        // The address is not part of the ID, so that the server can move.
        let parts = [
            settings.namespace.as_ref(),
            Some(&settings.mount),
            Some(&settings.key),
        ];
        let parts = parts.into_iter().flatten().map(|part| part.trim_matches('/'));
        Ok(Self {
            id: format!("transit:{}", parts.collect::<Vec<_>>().join("/")),
            address,
            settings: settings.clone(),
            rejected_login: tokio::sync::Mutex::default(),
            token_warning: Mutex::default(),
        })
    }

    /// Reads every file that a call needs.
    pub(super) fn check_files(&self) -> Result<(), String> {
        self.client()?;
        let Some(path) = self.credential_file() else {
            return Ok(());
        };
        read_credential(path)?;
        // Kubernetes and Vault Agent create group-readable files.
        if fs::metadata(path).is_ok_and(|file| file.mode() & 0o004 != 0) {
            return Err(format!(
                "{}: every user can read it; chmod 600 it",
                path.display()
            ));
        }
        Ok(())
    }

    /// Calls `encrypt` or `decrypt` with one input field.
    async fn transform(
        &self,
        operation: &str,
        input: (&str, &str),
        context: &[u8],
    ) -> Result<Reply, ProviderError> {
        let context = STANDARD.encode(context);
        let (client, token, reply) = http::call(&self.server(), async {
            let client = self.client()?;
            let token = self.token(&client).await?;
            let fields = [input, ("associated_data", context.as_str())];
            let reply = self
                .post(&client, &self.path(operation), Some(token.as_str()), &fields)
                .await?;
            Ok((client, token, reply))
        })
        .await?;
        if self.settings.auth == TransitAuth::Token {
            // If the token is denied, the call's own error says so.
            let warning = match reply.status {
                StatusCode::FORBIDDEN => None,
                _ => self.renew(&client, &token).await,
            };
            *self.token_warning.lock().unwrap_or_else(PoisonError::into_inner) = warning;
        } else {
            self.revoke(&client, &token).await;
        }
        Ok(reply)
    }

    /// The token from the file, or from a login.
    async fn token(&self, client: &Client) -> Result<Zeroizing<String>, String> {
        let settings = &self.settings;
        let secret = self.credential_file().map(read_credential).transpose()?;
        let secret = secret.unwrap_or_default();
        let role = settings.role.as_deref().unwrap_or_default();
        let fields = match settings.auth {
            TransitAuth::Token => return Ok(secret),
            TransitAuth::AppRole => vec![("role_id", role), ("secret_id", secret.as_str())],
            TransitAuth::Kubernetes => vec![("role", role), ("jwt", secret.as_str())],
            TransitAuth::Cert => vec![("name", role)],
        };
        self.log_in(client, &secret, &fields).await
    }

    /// Sends a login. With AppRole, a secret ID that Vault has rejected is not sent again.
    async fn log_in(
        &self,
        client: &Client,
        secret: &str,
        fields: &[(&str, &str)],
    ) -> Result<Zeroizing<String>, String> {
        let auth = self.settings.auth;
        let mount = self.settings.auth_mount.as_deref().unwrap_or(auth.as_str());
        let path = format!("auth/{}/login", mount.trim_matches('/'));
        // The lock is held during the request, so that concurrent calls cause one failed login.
        let mut rejected_login = self.rejected_login.lock().await;
        if let Some(rejected_login) = &*rejected_login {
            rejected_login.check(secret)?;
        }
        let reply = self.post(client, &path, None, fields).await?;
        let response = parse(&path, &reply);
        // Vault has no lockout for the other methods, whose logins can also fail because of a third server.
        let error = response.as_ref().err().filter(|_| auth == TransitAuth::AppRole);
        *rejected_login = error.and_then(|error| RejectedLogin::new(secret, reply.status, error));
        let login = response?
            .auth
            .ok_or_else(|| format!("{path} returned no token"))?;
        Ok(Zeroizing::new(login.client_token))
    }

    /// Renews the token from the file, and returns a warning if it will expire all the same.
    async fn renew(&self, client: &Client, token: &str) -> Option<String> {
        const RENEW: &str = "auth/token/renew-self";
        let deadline = Instant::now() + TOKEN_REQUEST_TIMEOUT;
        let reply = timeout_at(deadline, self.post(client, RENEW, Some(token), &[])).await;
        let reply = reply.unwrap_or_else(|_| Err("no response in time".to_owned()));
        let renewal = match reply.and_then(|reply| parse(RENEW, &reply)) {
            Ok(response)
                if response
                    .warnings
                    .iter()
                    .flatten()
                    .any(|text| text.contains("capped")) =>
            {
                Renewal::Capped
            }
            Ok(_) => Renewal::Full,
            Err(error) => Renewal::Failed(error),
        };
        let lookup = self.send(client, Method::GET, "auth/token/lookup-self", Some(token), &[]);
        let reply = timeout_at(deadline, lookup).await.ok().and_then(Result::ok);
        let warning = expiry_warning(&renewal, reply.and_then(|reply| reply.json()))?;
        tracing::warn!(target: LOG_TARGET, key = self.id, warning, "the transit token may expire");
        Some(warning)
    }

    /// A failure is only logged, because batch tokens cannot be revoked.
    async fn revoke(&self, client: &Client, token: &str) {
        const REVOKE: &str = "auth/token/revoke-self";
        let request = self.post(client, REVOKE, Some(token), &[]);
        let reason = match tokio::time::timeout(TOKEN_REQUEST_TIMEOUT, request).await {
            Ok(Ok(reply)) if reply.status.is_success() => return,
            Ok(Ok(reply)) => describe_failure(REVOKE, &reply),
            Ok(Err(reason)) => reason,
            Err(_) => "no response in time".to_owned(),
        };
        tracing::debug!(target: LOG_TARGET, reason, "the transit token was not revoked");
    }

    async fn post(
        &self,
        client: &Client,
        path: &str,
        token: Option<&str>,
        fields: &[(&str, &str)],
    ) -> Result<Reply, String> {
        self.send(client, Method::POST, path, token, fields).await
    }

    async fn send(
        &self,
        client: &Client,
        method: Method,
        path: &str,
        token: Option<&str>,
        fields: &[(&str, &str)],
    ) -> Result<Reply, String> {
        let url = format!("{}/v1/{path}", self.address.as_str().trim_end_matches('/'));
        let fields: BTreeMap<&str, &str> = fields.iter().copied().collect();
        // Vault Agent and Vault Proxy can require this header.
        let mut request = client
            .request(method.clone(), url)
            .header("X-Vault-Request", "true");
        if method == Method::POST {
            request = request
                .header(CONTENT_TYPE, "application/json")
                .body(http::json_body(&fields));
        }
        if let Some(namespace) = &self.settings.namespace {
            request = request.header("X-Vault-Namespace", namespace);
        }
        if let Some(token) = token {
            let mut value = HeaderValue::from_str(token).map_err(|_| "the token is not printable ASCII")?;
            value.set_sensitive(true);
            request = request.header("X-Vault-Token", value);
        }
        http::send(client, request.build().map_err(describe)?).await
    }

    fn client(&self) -> Result<Client, String> {
        let trust = ServerTrust::from_file(self.settings.authority.as_deref());
        let mut tls = trust.map_err(|error| error.to_string())?.tls();
        if let (Some(certificate), Some(key)) = (&self.settings.certificate, &self.settings.private_key) {
            let resolver = ReloadingCertificate::read(certificate, key).map_err(|error| error.to_string())?;
            tls.client_auth_cert_resolver = Arc::new(resolver);
        }
        let client = server_client_builder_with_tls(&self.address, tls);
        client.build().map_err(describe)
    }

    /// The file with the token, the secret ID or the JWT.
    fn credential_file(&self) -> Option<&Path> {
        let token_file = self.settings.token_file.as_deref();
        match self.settings.auth {
            TransitAuth::Token => token_file,
            TransitAuth::Kubernetes => token_file.or(Some(Path::new(KUBERNETES_TOKEN_FILE))),
            TransitAuth::AppRole => self.settings.secret_id_file.as_deref(),
            TransitAuth::Cert => None,
        }
    }

    fn path(&self, operation: &str) -> String {
        format!(
            "{}/{operation}/{}",
            self.settings.mount.trim_matches('/'),
            self.settings.key
        )
    }

    fn server(&self) -> String {
        format!("Vault at {}", self.address.origin().ascii_serialization())
    }

    fn unavailable(&self, reason: &str) -> ProviderError {
        ProviderError::Unavailable(format!("{}: {reason}", self.server()))
    }
}

impl SealProvider for TransitKey {
    fn id(&self) -> &str {
        &self.id
    }

    fn warning(&self) -> Option<String> {
        self.token_warning
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        async move {
            let plaintext = http::encode_key(key);
            let reply = self
                .transform("encrypt", ("plaintext", plaintext.as_str()), context)
                .await?;
            let response =
                parse(&self.path("encrypt"), &reply).map_err(|reason| self.unavailable(&reason))?;
            // After an upgrade, such a server could not decrypt what it encrypted without the context.
            let mut warnings = response.warnings.iter().flatten();
            if warnings.any(|warning| warning.contains("associated_data")) {
                return Err(self.unavailable("it ignores `associated_data`; Vault 1.13 or later is required"));
            }
            let ciphertext = response.data.and_then(|data| data.ciphertext);
            let ciphertext = ciphertext.filter(|text| (1..=WRAPPED_BYTES_MAX).contains(&text.len()));
            let ciphertext = ciphertext.ok_or_else(|| self.unavailable("the response has no ciphertext"))?;
            Ok(ciphertext.into_bytes())
        }
        .boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        async move {
            let cannot_unwrap = || ProviderError::CannotUnwrap { id: self.id.clone() };
            let ciphertext = std::str::from_utf8(wrapped_key).map_err(|_| cannot_unwrap())?;
            let reply = self
                .transform("decrypt", ("ciphertext", ciphertext), context)
                .await?;
            let response = match parse(&self.path("decrypt"), &reply) {
                Ok(response) => response,
                Err(reason) if reason.contains("message authentication failed") => {
                    return Err(cannot_unwrap());
                }
                Err(reason) => return Err(self.unavailable(&reason)),
            };
            let plaintext = response.data.and_then(|data| data.plaintext);
            let key = plaintext.and_then(http::decode_key);
            key.ok_or_else(|| self.unavailable("the response has no key"))
        }
        .boxed()
    }
}

/// Parses the response to a successful request, or describes the failure.
fn parse(path: &str, reply: &Reply) -> Result<VaultResponse, String> {
    if !reply.status.is_success() {
        return Err(describe_failure(path, reply));
    }
    let response = reply.json();
    response.ok_or_else(|| format!("{path} did not return a response of Vault's API"))
}

fn describe_failure(path: &str, reply: &Reply) -> String {
    let errors = reply.json::<VaultResponse>().unwrap_or_default().errors;
    let errors = errors.map(|errors| format!(": {}", printable(&errors.join("; "))));
    let advice = match reply.status {
        StatusCode::FORBIDDEN if !path.starts_with("auth/") => {
            " (the token has expired or was revoked, or its policy lacks `update` on this path)"
        }
        status if status.is_redirection() => {
            " (redirects are not followed; use the address of the active node)"
        }
        _ => "",
    };
    format!(
        "{path} returned {}{}{advice}",
        reply.status.as_u16(),
        errors.unwrap_or_default()
    )
}

fn read_credential(path: &Path) -> Result<Zeroizing<String>, String> {
    // Reading a pipe could block this thread permanently.
    if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
        return Err(format!("{}: not a regular file", path.display()));
    }
    let text = Zeroizing::new(text::read(path, CREDENTIAL_BYTES_MAX).map_err(|error| error.to_string())?);
    let word = credential::parse(&text).map(|word| Zeroizing::new(word.to_owned()));
    word.ok_or_else(|| format!("{}: must contain one token and nothing else", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock_server::MockServer;
    use tempfile::NamedTempFile;

    const CIPHERTEXT: &str = r#"{"data": {"ciphertext": "vault:v1:abc"}, "auth": null, "warnings": null}"#;

    fn settings(server: &MockServer) -> (TransitSeal, NamedTempFile) {
        let token_file = NamedTempFile::new().unwrap();
        fs::write(&token_file, "hidden-token\n").unwrap();
        let settings = TransitSeal {
            address: server.url.clone(),
            key: "seal".to_owned(),
            token_file: Some(token_file.path().to_owned()),
            ..TransitSeal::default()
        };
        (settings, token_file)
    }

    #[tokio::test]
    async fn a_kubernetes_login_is_used_once_and_revoked() {
        let login = r#"{"data": null, "auth": {"client_token": "issued"}}"#;
        let server = MockServer::start(&[(200, login), (200, CIPHERTEXT), (204, "")]).await;
        let (mut settings, _file) = settings(&server);
        (settings.auth, settings.role) = (TransitAuth::Kubernetes, Some("nodes".to_owned()));
        settings.namespace = Some("team/".to_owned());
        let provider = TransitKey::new(&settings).unwrap();
        assert_eq!(provider.id(), "transit:team/transit/seal");
        assert_eq!(
            provider.wrap(&Key::random(), b"a").await.unwrap(),
            b"vault:v1:abc"
        );
        let requests = server.requests();
        let expected = [
            [
                "POST /v1/auth/kubernetes/login ",
                r#"{"jwt":"hidden-token","role":"nodes"}"#,
            ],
            ["POST /v1/transit/encrypt/seal ", r#""associated_data":"YQ==""#],
            ["POST /v1/auth/token/revoke-self ", "x-vault-token: issued"],
        ];
        assert_eq!(requests.len(), expected.len());
        for (request, parts) in requests.iter().zip(expected) {
            assert!(request.contains("x-vault-namespace: team/"), "{request}");
            assert!(parts.iter().all(|part| request.contains(part)), "{request}");
        }
    }

    #[tokio::test]
    async fn an_unexpected_response_gives_a_clear_error() {
        let ignored =
            r#"{"data": {"ciphertext": "c"}, "warnings": ["unrecognized parameters: [associated_data]"]}"#;
        for (status, body, expected) in [
            (200, "<html>", "did not return a response of Vault's API"),
            (200, "{}", "has no ciphertext"),
            (200, ignored, "1.13 or later"),
            (307, "", "redirects are not followed"),
            (
                403,
                r#"{"errors": ["permission\n\tdenied"]}"#,
                "403: permission denied (the token has expired",
            ),
            (503, r#"{"errors": ["Vault is sealed"]}"#, "503: Vault is sealed"),
        ] {
            let server = MockServer::start(&[(status, body)]).await;
            let (settings, _file) = settings(&server);
            let provider = TransitKey::new(&settings).unwrap();
            let error = provider.wrap(&Key::random(), b"a").await.unwrap_err().to_string();
            assert!(
                error.contains(expected) && !error.contains("hidden-token"),
                "{error}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_never_responds_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (mut settings, _file) = settings(&MockServer::start(&[]).await);
        settings.address = format!("http://{}", listener.local_addr().unwrap());
        let provider = TransitKey::new(&settings).unwrap();
        let error = provider.unwrap(b"vault:v1:abc", b"a").await.err().unwrap();
        assert!(error.to_string().contains("no response within 8 s"), "{error}");
    }
}
