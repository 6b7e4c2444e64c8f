//! The certificate of `--certificate`: obtains it for a key that is generated here, and replaces both when they are due.

use crate::{
    CliError,
    credentials::Credentials,
    output::{Format, print_stderr},
    session::{Deadline, Session},
    units,
    watcher::idle,
};
use clap::{ArgGroup, Args};
use conclave_backoff::Backoff;
use conclave_cli_connection::vault::client_in_namespace;
use conclave_cli_io::exit::with_context;
use conclave_cli_pki::{LocalKey, LocalKeyType, LocalOrder, ROLE, SignedCertificate};
use conclave_client::{ClientError, KeyedAnswer};
use conclave_outbound::jittered;
use conclave_vault_client::{Reason, VaultRequest, is_segment};
use futures::{
    FutureExt,
    future::{BoxFuture, MaybeDone, maybe_done},
};
use jiff::Timestamp;
use reqwest::Method;
use serde::Deserialize;
use std::{future, pin::Pin, time::Duration};
use tokio::time::sleep;
use zeroize::Zeroizing;

pub(crate) const KEY_VARIABLE: &str = "TLS_KEY_FILE";
/// The variables that hold the paths of the key, the certificate with its intermediates, and the CAs.
pub(crate) const VARIABLES: [&str; 3] = [KEY_VARIABLE, "TLS_CERT_FILE", "TLS_CHAIN_FILE"];
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("certificate_names").multiple(true)))]
pub(crate) struct CertificateArgs {
    /// Generate a key, obtain its certificate from this PKI role, such as pki/web, and replace both before it expires or when
    /// it is revoked. Sets TLS_KEY_FILE, TLS_CERT_FILE and TLS_CHAIN_FILE. Needs --watch, a name, and a token with `update`
    /// on MOUNT/sign/ROLE
    #[arg(
        long,
        value_name = "MOUNT/ROLE",
        value_parser = Role::parse,
        group = "any_file",
        conflicts_with = "fallback",
        requires_all = ["watch", "certificate_names"]
    )]
    certificate: Option<Role>,
    /// The certificate's common name, which also becomes an alternative name. Default: the first --alt-name, if it can be one
    #[arg(
        long,
        value_name = "NAME",
        group = "certificate_names",
        requires = "certificate"
    )]
    common_name: Option<String>,
    /// A DNS name, IP address, email address or URI for the certificate. Can be repeated
    #[arg(
        long,
        value_name = "NAME",
        group = "certificate_names",
        requires = "certificate"
    )]
    alt_name: Vec<String>,
    /// The certificate's lifetime. Default: the role's
    #[arg(long = "certificate-ttl", value_name = "DURATION", requires = "certificate", value_parser = units::seconds(5..=3_650 * 86_400))]
    certificate_ttl_s: Option<u64>,
    /// The type of the certificate's key. Default: ecdsa-p256, or what the role requires
    #[arg(long, value_name = "TYPE", requires = "certificate")]
    key_type: Option<LocalKeyType>,
}

#[derive(Clone, Debug)]
struct Role {
    mount: String,
    name: String,
}

/// What to request, and the certificate in use.
pub(crate) struct Certificate {
    role: Role,
    order: LocalOrder,
    namespace: String,
    /// `None` until [`Self::obtain`] succeeds.
    current: Option<KeyPair>,
    /// The key of a renewal that is under way. An RSA key can take longer than a lease lasts, so the watch continues.
    next_key: Option<MaybeDone<BoxFuture<'static, Result<LocalKey, CliError>>>>,
    /// How often to ask whether it is revoked.
    check_interval: Duration,
    backoff: Backoff,
    /// The kind of failure of a renewal that was last reported, until one succeeds.
    failure: Option<&'static str>,
    /// Whether the user has been told that the last check failed.
    has_check_failed: bool,
}

struct KeyPair {
    key: Zeroizing<String>,
    certificate: SignedCertificate,
    next_renewal: Deadline,
    /// `None` while a renewal is overdue.
    next_check: Option<Deadline>,
    /// The generation of the token that holds its lease, if the role creates one.
    lease_holder: Option<u64>,
}

#[derive(Deserialize)]
struct Lease {
    #[serde(default)]
    lease_id: String,
}

/// A time is 0 if there is no revocation.
#[derive(Deserialize)]
struct Status {
    revocation_time: u64,
    #[serde(default)]
    issuer_revocation_time: u64,
}

impl CertificateArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.certificate.is_some()
    }

    /// Checks the names, and sends nothing.
    pub(crate) fn prepare(&self, check_interval: Duration) -> Result<Option<Certificate>, CliError> {
        let Some(role) = self.certificate.clone() else {
            return Ok(None);
        };
        let common_name = self.common_name.as_deref();
        Ok(Some(Certificate {
            role,
            order: LocalOrder::new(common_name, &self.alt_name, self.key_type, self.certificate_ttl_s)?,
            namespace: String::new(),
            current: None,
            next_key: None,
            check_interval,
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
            failure: None,
            has_check_failed: false,
        }))
    }
}

impl Role {
    /// Like `conclave pki issue --role`, it also accepts a route such as `pki/issue/web`.
    fn parse(text: &str) -> Result<Self, String> {
        let parts = text.rsplit_once('/').filter(|_| text.split('/').all(is_segment));
        let (mount, name) = parts.ok_or("expected MOUNT/ROLE, such as pki/web")?;
        let route = mount.rsplit_once('/');
        let route = route.filter(|(_, directory)| ROLE.directories.contains(directory));
        Ok(Self {
            mount: route.map_or(mount, |(mount, _)| mount).to_owned(),
            name: name.to_owned(),
        })
    }
}

impl Certificate {
    /// Keeps the token and the leases valid while it waits for a key.
    pub(crate) async fn obtain_first(
        &mut self,
        session: &mut Session<'_>,
        mut credentials: Option<&mut Credentials>,
        namespace: Option<&str>,
        format: Format,
    ) -> Result<(), CliError> {
        session.require_token("--certificate needs a token, because PKI roles accept no other credential")?;
        namespace.unwrap_or_default().clone_into(&mut self.namespace);
        let mut next_key = self.order.generate();
        loop {
            let key = tokio::select! {
                biased;
                key = &mut next_key => Some(key?),
                () = idle(Duration::MAX, session, credentials.as_deref_mut()) => None,
            };
            if let Some(key) = key {
                if self.obtain(key, session, format).await? {
                    return Ok(());
                }
                next_key = self.order.generate();
            } else {
                session.maintain().await;
                if let Some(credentials) = &mut credentials {
                    credentials.advance(session);
                }
            }
        }
    }

    /// Each of [`VARIABLES`] with its file's content.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&'static str, &[u8])> {
        let contents = self.current.iter().flat_map(|KeyPair { key, certificate, .. }| {
            [&**key, &certificate.with_intermediates, &certificate.ca_chain].map(String::as_bytes)
        });
        VARIABLES.into_iter().zip(contents)
    }

    /// Waits until [`Self::maintain`] has something to do. It can be cancelled at any time.
    pub(crate) async fn wait_until_due(&mut self) {
        match (&mut self.next_key, &self.current) {
            (Some(next_key), _) => next_key.await,
            (None, Some(current)) => {
                let next_check = current.next_check.map_or(Duration::MAX, Deadline::remaining);
                sleep(current.next_renewal.remaining().min(next_check)).await;
            }
            (None, None) => future::pending().await,
        }
    }

    /// Checks for a revocation and renews, if either is due. It never waits for a key. After a failure, the certificate stays
    /// in use.
    pub(crate) async fn maintain(&mut self, session: &mut Session<'_>) {
        if self.next_key.is_none() && self.needs_replacement(session).await {
            self.next_key = Some(maybe_done(self.order.generate()));
        }
        while let Some(key) = self.take_generated_key() {
            let result = match key {
                Ok(key) => self.obtain(key, session, Format::Text).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(true) => {
                    self.backoff.reset();
                    self.failure = None;
                }
                Ok(false) => self.next_key = Some(maybe_done(self.order.generate())),
                Err(error) => self.plan_retry(&error, session),
            }
        }
    }

    fn take_generated_key(&mut self) -> Option<Result<LocalKey, CliError>> {
        self.next_key.as_mut()?.now_or_never()?;
        Pin::new(&mut self.next_key.take()?).take_output()
    }

    async fn needs_replacement(&mut self, session: &Session<'_>) -> bool {
        let Some(current) = &mut self.current else {
            return false;
        };
        // The mount revokes a certificate after the token of its lease has ended.
        let is_replaced = |generation: &mut u64| *generation != session.token_generation();
        if current.lease_holder.take_if(is_replaced).is_some() || current.next_renewal.has_passed() {
            return true;
        }
        if !current.next_check.is_some_and(Deadline::has_passed) {
            return false;
        }
        let serial_number = &current.certificate.serial_number;
        let request = VaultRequest::read(&format!("{}/cert/{serial_number}", self.role.mount));
        let response = send(session, &self.namespace, &request).await;
        current.next_check = Some(Deadline::after(self.check_interval));
        match response.and_then(|response| Ok(response.data::<Status>()?)) {
            Ok(status) if status.revocation_time > 0 || status.issuer_revocation_time > 0 => {
                print_stderr(&format!(
                    "conclave: the certificate {serial_number} or its CA is revoked; replacing it"
                ));
                return true;
            }
            Ok(_) => self.has_check_failed = false,
            Err(_) if self.has_check_failed => {}
            Err(error) => {
                let hint = match error.is_not_found() {
                    true => " (a role with no_store keeps no certificates)",
                    false => "",
                };
                print_stderr(&format!(
                    "conclave: it is unknown whether the certificate {serial_number} is revoked: {error}{hint}"
                ));
                self.has_check_failed = true;
            }
        }
        false
    }

    /// Has the key signed, and starts to use it. Returns false if the role requires a key of another type or size.
    async fn obtain(
        &mut self,
        key: LocalKey,
        session: &Session<'_>,
        format: Format,
    ) -> Result<bool, CliError> {
        let path = format!("{}/sign/{}", self.role.mount, self.role.name);
        let request = VaultRequest::write(&path, &key.fields);
        let response = send(session, &self.namespace, &request).await;
        if self.order.needs_new_key(response.as_ref().err()) {
            return Ok(false);
        }
        let response = response?;
        let certificate = SignedCertificate::from_response(&response)?;
        // `not_before` is backdated, so it only limits the lifetime for a clock that is behind.
        let start_s = Timestamp::now().as_second().max(certificate.not_before_s);
        let lifetime_s = u64::try_from(certificate.not_after_s - start_s).map_err(|_| {
            CliError::Other(format!(
                "the new certificate has expired by this host's clock, at {}",
                certificate.not_after
            ))
        })?;
        for warning in &certificate.warnings {
            format.warn(warning);
        }
        let has_lease = !response.read::<Lease>()?.lease_id.is_empty();
        self.current = Some(KeyPair {
            key: key.pem,
            certificate,
            next_renewal: Deadline::after(renewal_delay(Duration::from_secs(lifetime_s))),
            next_check: Some(Deadline::after(self.check_interval)),
            lease_holder: has_lease.then(|| session.token_generation()),
        });
        Ok(true)
    }

    fn plan_retry(&mut self, error: &CliError, session: &mut Session<'_>) {
        if let Some(ClientError::Denied(denial)) = error.client_error() {
            session.handle_denial(denial);
        }
        let Some(current) = &mut self.current else {
            return;
        };
        current.next_renewal = Deadline::after(jittered(self.backoff.pause()));
        current.next_check = None;
        if self.failure.replace(error.code()) != Some(error.code()) {
            print_stderr(&format!(
                "conclave: cannot renew the certificate, and will keep trying; the program keeps one that expires at {}: \
                 {error}",
                current.certificate.not_after
            ));
        }
    }
}

/// Two thirds on average, and from 61% to 72%, so that instances that started together do not renew together.
fn renewal_delay(lifetime: Duration) -> Duration {
    (lifetime / 2 + jittered(lifetime * 2 / 9)).max(PAUSE_MIN)
}

/// A status other than 2xx is an error.
async fn send(
    session: &Session<'_>,
    namespace: &str,
    request: &VaultRequest,
) -> Result<KeyedAnswer, CliError> {
    let client = client_in_namespace(session.client(), namespace)?;
    let response = client.send_vault(request).await?;
    if response.status.is_success() {
        return Ok(response);
    }
    let path = &request.path;
    let context = match response.vault().reason() {
        Reason::PermissionDenied if request.method == Method::POST => {
            format!("--certificate needs a token with `update` on {path}")
        }
        Reason::KeyNotAllowed => format!("{path} does not accept the key (see --key-type)"),
        _ => path.clone(),
    };
    Err(with_context(&context, response.refusal()).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn renewals_are_spread_around_two_thirds_of_the_lifetime() {
        let delay_s = |_| renewal_delay(Duration::from_secs(900)).as_secs();
        let delays_s: BTreeSet<u64> = (0..1_000).map(delay_s).collect();
        assert!(delays_s.len() > 20 && delays_s.iter().all(|delay_s| (550..650).contains(delay_s)));
    }
}
