//! `conclave pki revoke`: finds the mounts that can revoke a certificate, and revokes it there.

use crate::{
    Engine, ISSUER, Mount, MountArgs,
    issue::read_bytes,
    published::{id_of, list_issuers},
    send_revocation,
};
use conclave_cli_admin::text::in_namespace;
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultSession, path_segment};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line},
};
use conclave_client::ClientError;
use conclave_files::pem;
use conclave_proto::{kinds::EngineKind, messages::RevokeCertificate};
use conclave_vault_client::objects::{Keys, MountTable};
use conclave_x509::{Certificate, SerialNumber};
use futures::{FutureExt, future::LocalBoxFuture};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::VecDeque, path::Path};

/// How many namespaces one command visits.
pub(crate) const NAMESPACES_MAX: usize = 10_000;

/// A request to revoke a certificate of a PKI mount.
pub struct Revoke<'a> {
    pub certificate: RevokedCertificate<'a>,
    pub issuer: Option<&'a str>,
    pub mount: &'a MountArgs,
    pub is_confirmed: bool,
}

/// How the command names the certificate.
#[derive(Clone, Copy)]
pub enum RevokedCertificate<'a> {
    Serial(&'a str),
    File(&'a Path),
}

/// The same after the file was read.
enum Subject<'a> {
    Serial(&'a str),
    File(Box<Certificate>),
}

/// A mount that has the certificate's issuer.
#[derive(Clone)]
struct Target {
    /// From the session's namespace, with a trailing slash.
    mount: String,
    /// The mount's own issuers are revoked at another route than other certificates.
    issuer_id: Option<String>,
    has_key: bool,
}

impl Revoke<'_> {
    /// The futures are boxed, so that they are compiled in this crate.
    pub fn run(&self, format: Format) -> LocalBoxFuture<'_, Result<(), CliError>> {
        async move {
            let subject = Subject::read(self.certificate)?;
            if self.issuer.is_none() && self.run_where_issued(&subject, false, format).await? {
                return Ok(());
            }
            let work = async |mount: &Mount<'_>, issuer: Option<&str>| {
                let (serial, mut fields) = subject.request();
                if let Some(issuer) = issuer {
                    fields["issuer_ref"] = json!(path_segment("issuer", issuer)?);
                }
                send_revocation(
                    mount,
                    &serial,
                    &fields,
                    &Confirmation::new(self.is_confirmed),
                    format,
                )
                .await
            };
            let selection = self.mount.select(Engine::Pki);
            match selection.run_with_option(ISSUER, self.issuer, format, work).await {
                Err(error) if error.is_not_found() && self.mount.mount.is_none() && self.issuer.is_none() => {
                    let message = "no PKI mount that you may use has this certificate; give --namespace, or \
                                   --mount and, for a serial number that is not stored, --issuer";
                    Err(ClientError::NotFound(message.to_owned()).into())
                }
                result => result,
            }
        }
        .boxed_local()
    }

    /// Also does what `conclave tls revoke` does. Returns `false`, and changes nothing, if no mount is found.
    pub fn run_also_on_nodes(&self, format: Format) -> LocalBoxFuture<'_, Result<bool, CliError>> {
        async move {
            match Subject::read(self.certificate) {
                Ok(subject) => self.run_where_issued(&subject, true, format).await,
                Err(_) => Ok(false),
            }
        }
        .boxed_local()
    }

    async fn run_where_issued(
        &self,
        subject: &Subject<'_>,
        also_on_nodes: bool,
        format: Format,
    ) -> Result<bool, CliError> {
        let work = async |session: &VaultSession| {
            match self.search(session, subject, format).await {
                Ok(Some(location)) => {
                    self.revoke(session, subject, &location, also_on_nodes, format)
                        .await?;
                    Ok(true)
                }
                Ok(None) => Ok(false),
                // The search needs no permission, and a named mount reports its own errors.
                Err(error) if error.is_denied() || self.mount.mount.is_some() => Ok(false),
                Err(error) => {
                    if also_on_nodes {
                        format.warn(
                            "nothing was revoked; `conclave tls revoke` needs no mount, but changes no CRL",
                        );
                    }
                    Err(error)
                }
            }
        };
        VaultSession::run(&self.mount.scope, format, work).await
    }

    /// A file's signature identifies its issuer in any namespace. A serial number does not, so only one is searched for it.
    async fn search(
        &self,
        session: &VaultSession,
        subject: &Subject<'_>,
        format: Format,
    ) -> Result<Option<(Certificate, Vec<Target>)>, CliError> {
        let public = VaultSession::without_token(&self.mount.scope, format)?;
        let mut mounts = match &self.mount.mount {
            Some(path) => vec![format!("{}/", path.trim_matches('/'))],
            None => visible_mounts(session, "", EngineKind::Pki).await?,
        };
        let mut namespaces = VecDeque::new();
        let certificate = match subject {
            Subject::File(certificate) => {
                namespaces.extend(self.mount.mount.is_none().then(String::new));
                Certificate::clone(certificate)
            }
            Subject::Serial(serial) => {
                let Some((mount, certificate)) = find_stored(&public, &mounts, serial).await? else {
                    return Ok(None);
                };
                mounts = vec![mount];
                certificate
            }
        };
        let mut targets = find_targets(&public, mounts, &certificate).await?;
        // An offline root's intermediate can be revoked only in the mounts that have it as an issuer.
        let mut own_mounts = targets.clone();
        own_mounts.retain(|target| target.issuer_id.is_some());
        targets.retain(|target| target.has_key || self.mount.mount.is_some());
        for _ in 0..NAMESPACES_MAX {
            let Some(parent) = namespaces.pop_front().filter(|_| targets.is_empty()) else {
                break;
            };
            let request = VaultRequest::list(&format!("{parent}sys/namespaces"));
            if let Lookup::Found(children) = session.look_up::<Keys>(request).await? {
                for child in children.keys {
                    let namespace = format!("{parent}{}/", child.trim_end_matches('/'));
                    let mounts = visible_mounts(session, &namespace, EngineKind::Pki).await?;
                    targets.extend(find_targets(&public, mounts, &certificate).await?);
                    targets.retain(|target| target.has_key);
                    namespaces.push_back(namespace);
                }
            }
        }
        if targets.is_empty() {
            targets = own_mounts;
        }
        Ok((!targets.is_empty()).then_some((certificate, targets)))
    }

    async fn revoke(
        &self,
        session: &VaultSession,
        subject: &Subject<'_>,
        location: &(Certificate, Vec<Target>),
        also_on_nodes: bool,
        format: Format,
    ) -> Result<(), CliError> {
        let ((serial, fields), (certificate, targets)) = (subject.request(), location);
        let mounts: Vec<&str> = targets.iter().map(|target| target.mount.as_str()).collect();
        if self.mount.mount.is_none() && certificate.is_self_signed() {
            return Err(CliError::Invalid(format!(
                "this is the root {}; to revoke it and all below it, add --mount {}",
                certificate.subject, mounts[0]
            )));
        }
        let question = format!(
            "Revoke the certificate {serial} of {}{}{}? That cannot be undone.",
            mounts.join(" and "),
            in_namespace(session),
            if certificate.is_ca() {
                ", and all that this CA has issued"
            } else {
                ""
            }
        );
        let (confirmation, mut result) = (Confirmation::new(self.is_confirmed), json!({}));
        if also_on_nodes && !certificate.is_ca() {
            confirmation.ask_on_terminal(&question)?;
            // This comes first, because it refuses a certificate that the caller or a node is using.
            let request = RevokeCertificate {
                certificate: Some(certificate.to_pem()),
                fingerprint: None,
                although_in_use: self.is_confirmed,
            };
            match session
                .client()
                .revoke_certificate(&request)
                .await
                .map_err(CliError::from)
            {
                Ok(response) => result = json!(response),
                // Unsealed nodes also reject what a mount has revoked.
                Err(error) if error.is_denied() => {}
                Err(error) => return Err(error),
            }
        } else {
            confirmation.require(&question)?;
        }
        let (mut time, mut failure) = (None, None);
        for Target { mount, issuer_id, .. } in targets {
            let request = match issuer_id {
                Some(id) => VaultRequest::write(&format!("{mount}issuer/{id}/revoke"), &json!({})),
                None => VaultRequest::write(&format!("{mount}revoke"), &fields),
            };
            match session.send(request.idempotent()).await {
                Ok(response) => {
                    // The response for an expired certificate has only a warning.
                    let data: Value = response.data().unwrap_or_default();
                    time = time.or(data["revocation_time_rfc3339"].as_str().map(str::to_owned));
                }
                Err(error) => {
                    format.warn(&format!(
                        "{mount} has not confirmed the revocation, so its CRL may lack the certificate"
                    ));
                    failure = Some(error);
                }
            }
        }
        failure.map_or(Ok(()), Err)?;
        result["serial_number"] = json!(serial);
        result["revoked"] = json!(time.is_some());
        result["revocation_time"] = json!(time);
        result["mounts"] = json!(mounts);
        let state = match time {
            None => "was not revoked".to_owned(),
            Some(_) if !targets[0].has_key && !certificate.is_self_signed() => format!(
                "is recorded in {}, which lacks its CA's key, so revoke it at that CA too",
                mounts[0]
            ),
            Some(_) if certificate.is_ca() => format!(
                "of the CA {} is revoked",
                one_line(&certificate.subject.to_string())
            ),
            Some(_) => "is revoked".to_owned(),
        };
        format.print(&result, || format!("The certificate {serial} {state}."))
    }
}

impl<'a> Subject<'a> {
    fn read(certificate: RevokedCertificate<'a>) -> Result<Self, CliError> {
        Ok(match certificate {
            RevokedCertificate::Serial(serial) => Self::Serial(serial),
            RevokedCertificate::File(path) => Self::File(Box::new(read_file(path)?)),
        })
    }

    /// Its serial number, and the fields that name it in a request.
    fn request(&self) -> (String, Value) {
        match self {
            Self::Serial(serial) => ((*serial).to_owned(), json!({"serial_number": serial})),
            Self::File(certificate) => (
                certificate.serial_number.to_string(),
                json!({"certificate": certificate.to_pem()}),
            ),
        }
    }
}

/// The first certificate of a file in PEM or DER.
fn read_file(path: &Path) -> Result<Certificate, CliError> {
    // A pipe can be read only once.
    if path.is_file()
        && let Ok(bytes) = read_bytes(path)
        && let Ok(certificate) = Certificate::from_der(&bytes)
    {
        return Ok(certificate);
    }
    let chain = pem::certificates(path).map_err(|error| CliError::Invalid(error.to_string()))?;
    let mut certificates = chain.iter().map(|der| Certificate::from_der(der).ok());
    let certificate = certificates.next().flatten();
    // In a reversed chain, the first certificate is not the one that the file is about.
    if let Some(first) = certificate.as_ref().filter(|first| first.is_ca())
        && certificates
            .flatten()
            .any(|other| !other.is_ca() || other.is_signed_by(first))
    {
        return Err(CliError::Invalid(format!(
            "{} starts with the CA {}; give a file with only the certificate to revoke",
            path.display(),
            first.subject
        )));
    }
    certificate
        .ok_or_else(|| CliError::Invalid(format!("{}: the certificate cannot be parsed", path.display())))
}

/// The mounts of one kind in a namespace that the token may use.
pub async fn visible_mounts(
    session: &VaultSession,
    namespace: &str,
    kind: EngineKind,
) -> Result<Vec<String>, CliError> {
    #[derive(Deserialize)]
    struct VisibleMounts {
        secret: MountTable,
    }
    let request = VaultRequest::read(&format!("{namespace}sys/internal/ui/mounts"));
    let Lookup::Found(VisibleMounts { mut secret }) = session.look_up(request).await? else {
        return Ok(Vec::new());
    };
    secret.retain(|_, mount| EngineKind::parse(&mount.kind) == Some(kind));
    Ok(secret.keys().map(|path| format!("{namespace}{path}")).collect())
}

/// The default mount if it stores the serial number, and otherwise the only one that does.
async fn find_stored(
    public: &VaultSession,
    mounts: &[String],
    serial: &str,
) -> Result<Option<(String, Certificate)>, CliError> {
    let Ok(serial) = SerialNumber::parse(serial) else {
        return Ok(None);
    };
    let mut matches = Vec::new();
    for mount in mounts {
        if let Some(certificate) = read_certificate(public, &format!("{mount}cert/{serial}")).await? {
            if mount.strip_suffix('/') == Some(EngineKind::Pki.name()) {
                return Ok(Some((mount.clone(), certificate)));
            }
            matches.push((mount.clone(), certificate));
        }
    }
    if let [(first, _), (second, _), ..] = matches.as_slice() {
        return Err(CliError::Usage(format!(
            "both {first} and {second} have a certificate {serial}; select one with --mount"
        )));
    }
    Ok(matches.pop())
}

async fn find_targets(
    public: &VaultSession,
    mounts: Vec<String>,
    certificate: &Certificate,
) -> Result<Vec<Target>, CliError> {
    let mut targets = Vec::new();
    for mount in mounts {
        let (path, engine) = (mount.trim_end_matches('/'), EngineKind::Pki);
        let issuers = list_issuers(&Mount {
            session: public,
            path,
            engine,
        })
        .await?;
        let (mut has_key, mut issuer_id) = (None, None);
        for info in &issuers {
            let id = id_of(info);
            let is_candidate = [&certificate.issuer, &certificate.subject]
                .iter()
                .any(|name| info["subject"] == name.to_string().as_str());
            if is_candidate
                && let Some(issuer) = read_certificate(public, &format!("{mount}issuer/{id}/json")).await?
            {
                if certificate.is_signed_by(&issuer) {
                    has_key = Some(info["key_id"] != "");
                }
                if issuer == *certificate {
                    issuer_id = Some(id.to_owned());
                }
            }
        }
        targets.extend(has_key.map(|has_key| Target {
            mount,
            issuer_id,
            has_key,
        }));
    }
    Ok(targets)
}

pub(crate) async fn read_certificate(
    public: &VaultSession,
    path: &str,
) -> Result<Option<Certificate>, CliError> {
    let view: Option<Value> = public.read(path).await?;
    Ok(view.and_then(|view| Certificate::from_pem(view["certificate"].as_str()?).ok()))
}
