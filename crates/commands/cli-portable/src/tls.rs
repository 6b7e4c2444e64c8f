//! `conclave tls`: the certificates of the cluster's own nodes, clients and devices.

use super::{
    CliError, Confirm,
    connection::Connection,
    input::{Confirmation, confirm_on_terminal},
    output::{Format, print_stderr, table, write_line},
    units::parse_days,
};
use clap::{Args, Subcommand};
use conclave_cli_init::registry;
use conclave_cli_pki::encode_pem;
use conclave_files as files;
use conclave_files::durable;
use conclave_pki::{CaKind, CertificateAuthority, ClientName, IssuedCertificate, NodeName, Validity};
use conclave_proto::messages::{KnownCertificate, RevokeCertificate, RotateAuthority};
use conclave_types::time::timestamp;
use jiff::Timestamp;
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

/// Manage the certificates of the cluster's own nodes and clients
///
/// For the certificates that a mount issues, see `conclave pki`.
#[derive(Args, Debug)]
pub struct Tls {
    #[command(subcommand)]
    action: TlsAction,
}

#[derive(Subcommand, Debug)]
enum TlsAction {
    #[command(flatten)]
    Shared(Action),
    /// Make every node reject a client or node certificate permanently
    ///
    /// That includes open connections. Other certificates with the same name stay valid. No CRL changes: if a PKI mount issued
    /// the certificate, use `conclave pki revoke FILE`.
    #[command(group(clap::ArgGroup::new("which").required(true)))]
    Revoke {
        /// The certificate's PEM file. Of a chain, the first certificate is revoked
        #[arg(group = "which")]
        certificate: Option<PathBuf>,
        /// Its SHA-256 fingerprint, if you do not have the file. See `conclave tls list`, or issued.txt in
        /// the PKI directory
        #[arg(long, value_name = "HEX", group = "which")]
        fingerprint: Option<String>,
        /// Do not ask for confirmation, and revoke it even if you or a node are using it
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

// The commands that were released under `pki`. No doc comment: clap would make it the description of the command.
#[derive(Subcommand, Debug)]
pub(crate) enum Action {
    /// Create the node CA (node-ca.pem, which clients also trust) and the client CA (client-ca.pem), with
    /// their keys
    Init {
        #[command(flatten)]
        directory: PkiDirectory,
        #[command(flatten)]
        cluster: ClusterName,
        /// How long it is valid, in whole days
        #[arg(long = "valid-for", alias = "days", value_name = "DURATION", default_value = "3650d", value_parser = parse_days)]
        days: u32,
    },
    /// Issue a node's certificates: NAME.pem for the cluster and NAME-api.pem for the API
    Node {
        /// The node's `node_name`
        name: String,
        /// A DNS name or IP address at which nodes and clients reach it. Can be repeated
        #[arg(long = "host", required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        directory: PkiDirectory,
        #[command(flatten)]
        cluster: ClusterName,
        /// How long it is valid, in whole days
        #[arg(long = "valid-for", alias = "days", value_name = "DURATION", default_value = "397d", value_parser = parse_days)]
        days: u32,
    },
    /// List the certificates that the nodes have seen since they started, and all revoked ones
    List {
        #[command(flatten)]
        connection: Connection,
    },
    /// Rotate the CA that signs device certificates
    ///
    /// Its key is stored encrypted in the cluster. Every node trusts the new CA immediately. The old one
    /// stays trusted until its last certificate expires, for at most seven days.
    Rotate {
        /// Stop trusting the old CA immediately, because its key may have leaked. Every device has to join
        /// again
        #[arg(long)]
        after_leak: bool,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        connection: Connection,
    },
    /// Issue a client certificate
    Client {
        /// The principal, as grants name it: uri:…, email:…, dns:… or cn:…
        principal: String,
        /// The base name of the files: FILE.pem and FILE.key in the directory
        #[arg(long = "output", short = 'o', alias = "file", default_value = "client")]
        file: String,
        #[command(flatten)]
        directory: PkiDirectory,
        /// How long it is valid, in whole days
        #[arg(long = "valid-for", alias = "days", value_name = "DURATION", default_value = "397d", value_parser = parse_days)]
        days: u32,
    },
}

#[derive(Args, Debug)]
pub(crate) struct PkiDirectory {
    /// The directory for the CAs and certificates. It is created with mode 0700
    #[arg(long = "dir", value_name = "DIR", default_value = "pki")]
    path: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct ClusterName {
    /// The cluster's `cluster_name`
    #[arg(long = "cluster", value_name = "NAME", default_value = "conclave")]
    cluster_name: String,
}

impl PkiDirectory {
    fn pem(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.pem"))
    }

    fn key(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.key"))
    }

    /// Loads a CA that is to sign for `days`.
    fn load(
        &self,
        kind: CaKind,
        name: &str,
        days: u32,
        format: Format,
    ) -> Result<CertificateAuthority, CliError> {
        let ca = CertificateAuthority::load(kind, &self.pem(name), &self.key(name))?;
        registry::warn_if_ca_expires(&self.pem(name), days, format);
        Ok(ca)
    }

    /// Writes a certificate and its key, and records the fingerprint so that it can be revoked even if the
    /// file is lost.
    fn store(
        &self,
        issued_certificate: &IssuedCertificate,
        file: &str,
        name: &str,
        validity: Validity,
        format: Format,
    ) -> Result<(), CliError> {
        let (certificate, key) = (self.pem(file), self.key(file));
        issued_certificate.write(&certificate, &key)?;
        let fingerprint = registry::record(&self.path, issued_certificate, name, validity, &certificate)?;
        format.print(
            &json!({"certificate": certificate, "key": key, "fingerprint": fingerprint}),
            || format!("{} with {}", certificate.display(), key.display()),
        )
    }
}

/// The maximum size of a certificate file.
const CERTIFICATE_BYTES_MAX: u64 = 256 * 1024;

/// Reads only the first certificate of a file, which may also contain a private key.
fn read_certificate(path: &Path) -> Result<String, String> {
    let size_bytes = fs::metadata(path).map_err(|error| error.to_string())?.len();
    if size_bytes > CERTIFICATE_BYTES_MAX {
        return Err(format!("has more than {CERTIFICATE_BYTES_MAX} bytes"));
    }
    let chain = files::pem::certificates(path).map_err(|error| error.reason)?;
    Ok(chain
        .first()
        .map(|leaf| encode_pem("CERTIFICATE", leaf))
        .unwrap_or_default())
}

/// Queries every node, because each knows only the certificates presented to it. Reports nodes that do not
/// respond.
async fn list(connection: &Connection, format: Format) -> Result<(), CliError> {
    let client = connection.client()?;
    let requests = client.addresses().enumerate().map(|(position, address)| {
        let (node, address) = (
            client.at(position),
            address.as_str().trim_end_matches('/').to_owned(),
        );
        async move { (address, node.certificates().await) }
    });
    let mut certificates: BTreeMap<String, KnownCertificate> = BTreeMap::new();
    let (mut response_count, mut failure) = (0, None);
    for (address, response) in futures::future::join_all(requests).await {
        match response {
            Ok(list) => {
                response_count += 1;
                for certificate in list.certificates {
                    certificates
                        .entry(certificate.fingerprint.clone())
                        .and_modify(|other| merge(other, &certificate))
                        .or_insert(certificate);
                }
            }
            Err(error) => {
                print_stderr(&format!("skipping {address}: {error}"));
                failure = Some(error);
            }
        }
    }
    if let Some(error) = failure.filter(|_| response_count == 0) {
        return Err(error.into());
    }
    match format {
        Format::Json => certificates
            .values()
            .try_for_each(|certificate| format.print(certificate, String::new)),
        Format::Text => {
            let rows: Vec<_> = certificates.into_values().map(row).collect();
            write_line(&table(
                [
                    "FINGERPRINT",
                    "NAME",
                    "REVOKED",
                    "UNTIL",
                    "LAST SHOWN",
                    "FROM",
                    "OPEN",
                ],
                &rows,
            ))
        }
    }
}

/// Merges two nodes' views of a certificate: the most recent use, and the sum of open connections.
fn merge(target: &mut KnownCertificate, other: &KnownCertificate) {
    let open_connections = target.open_connections + other.open_connections;
    let (is_revoked, revoked_ms) = (
        target.revoked || other.revoked,
        target.revoked_ms.or(other.revoked_ms),
    );
    // A node's own certificate has no source address.
    let order =
        |certificate: &KnownCertificate| (certificate.shown_from.is_some(), certificate.last_shown_ms);
    if order(other) > order(target) {
        *target = other.clone();
    }
    target.open_connections = open_connections;
    (target.revoked, target.revoked_ms) = (is_revoked, revoked_ms);
}

fn row(certificate: KnownCertificate) -> [String; 7] {
    let time = |time_ms: Option<u64>| time_ms.and_then(timestamp);
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let second = |time: Timestamp| format!("{time:.0}");
    let revocation_time = time(certificate.revoked_ms).map(second);
    [
        certificate.fingerprint,
        or_dash(certificate.name),
        if certificate.revoked {
            revocation_time.unwrap_or_else(|| "yes".to_owned())
        } else {
            "-".to_owned()
        },
        or_dash(time(certificate.expires_ms).map(format_date)),
        or_dash(time(certificate.last_shown_ms).map(second)),
        or_dash(certificate.shown_from),
        certificate.open_connections.to_string(),
    ]
}

fn format_date(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d").to_string()
}

impl Tls {
    pub(crate) async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            TlsAction::Shared(action) => action.run(Confirmation::require, format).await,
            TlsAction::Revoke {
                certificate,
                fingerprint,
                yes,
                connection,
            } => revoke(certificate, fingerprint, yes, &connection, format).await,
        }
    }
}

impl Action {
    pub(crate) async fn run(self, confirm: Confirm, format: Format) -> Result<(), CliError> {
        match self {
            Self::List { connection } => list(&connection, format).await,
            Self::Rotate {
                after_leak,
                confirmation,
                connection,
            } => {
                rotate(
                    after_leak,
                    |question| confirm(&confirmation, question),
                    &connection,
                    format,
                )
                .await
            }
            Self::Init {
                directory,
                cluster,
                days,
            } => create_cas(&directory, &cluster, days, format),
            Self::Node {
                name,
                hosts,
                directory,
                cluster,
                days,
            } => {
                let node_name = NodeName::new(&cluster.cluster_name, &name)
                    .map_err(|error| CliError::Invalid(error.to_string()))?;
                let ca = directory.load(CaKind::Nodes, NODE_CA, days, format)?;
                let api = format!("{name}-api");
                let validity = Validity::days(days);
                let node = ca.issue_node(&node_name, validity)?;
                directory.store(&node, &name, &node_name.to_string(), validity, format)?;
                let server = ca.issue_api_server(&hosts, validity)?;
                directory.store(
                    &server,
                    &api,
                    &format!("the API at {}", hosts.join(", ")),
                    validity,
                    format,
                )
            }
            Self::Client {
                principal,
                file,
                directory,
                days,
            } => {
                let name = ClientName::parse(&principal).ok_or_else(|| {
                    CliError::Invalid(format!("{principal:?} is not uri:…, email:…, dns:… or cn:…"))
                })?;
                let validity = Validity::days(days);
                let issued_certificate = directory
                    .load(CaKind::Clients, CLIENT_CA, days, format)?
                    .issue_client(&name, validity)?;
                directory.store(&issued_certificate, &file, &name.to_string(), validity, format)
            }
        }
    }
}

/// A script needs no `--yes`, because that option also lifts the guard against revoking a certificate in use.
pub(crate) async fn revoke(
    certificate: Option<PathBuf>,
    fingerprint: Option<String>,
    is_confirmed: bool,
    connection: &Connection,
    format: Format,
) -> Result<(), CliError> {
    let is_from_other_ca = certificate.as_deref().is_some_and(has_other_ca);
    if is_from_other_ca {
        format.warn("only Conclave's nodes will reject this certificate; if a PKI mount issued it, `conclave pki revoke FILE --mount PATH` puts it on the CRL");
    }
    let read = |path: PathBuf| {
        read_certificate(&path).map_err(|reason| CliError::Invalid(format!("{}: {reason}", path.display())))
    };
    let request = RevokeCertificate {
        certificate: certificate.map(read).transpose()?,
        fingerprint,
        although_in_use: is_confirmed,
    };
    let client = connection.client()?;
    if !is_confirmed {
        confirm_on_terminal("The certificate will be revoked on every node. This cannot be undone.")?;
    }
    let response = client.revoke_certificate(&request).await?;
    format.print(&response, || {
        let name = response.name.as_deref().unwrap_or("unknown name");
        let state = if is_from_other_ca {
            "is rejected by Conclave's nodes, but this did not revoke it at its CA"
        } else if request.certificate.is_none() && !response.was_revoked {
            // A fingerprint does not show who issued the certificate.
            "is revoked on Conclave's nodes"
        } else if response.was_revoked {
            "was revoked before"
        } else {
            "is revoked"
        };
        format!("the certificate of {name} {state}: {}", response.fingerprint)
    })
}

/// Whether a certificate is from a CA that neither `tls init` nor the cluster created.
pub(crate) fn has_other_ca(path: &Path) -> bool {
    files::certificate::CertificateInfo::from_file(path).is_some_and(|leaf| {
        let name = leaf.issuer;
        !(name.starts_with("CN=Conclave ") && (name.contains(" CA of ") || name.ends_with(" machines CA")))
    })
}

async fn rotate(
    after_leak: bool,
    confirm: impl FnOnce(&str) -> Result<(), CliError>,
    connection: &Connection,
    format: Format,
) -> Result<(), CliError> {
    let client = connection.client()?;
    if after_leak {
        confirm("Every device will lose its access until it joins again.")?;
    }
    let request = RotateAuthority { after_leak };
    let response = client.rotate_authority(&request).await?;
    format.print(&response, || {
        let until = response.earlier_until_ms.and_then(timestamp);
        let earlier = match until {
            Some(until) => format!("certificates from earlier CAs stay valid until {until:.0}"),
            None => "certificates from earlier CAs are no longer accepted".to_owned(),
        };
        format!("a new CA now signs device certificates; {earlier}")
    })
}

fn create_cas(
    directory: &PkiDirectory,
    cluster: &ClusterName,
    days: u32,
    format: Format,
) -> Result<(), CliError> {
    create_private(&directory.path)?;
    for (kind, name) in [(CaKind::Nodes, NODE_CA), (CaKind::Clients, CLIENT_CA)] {
        let ca = CertificateAuthority::generate(kind, &cluster.cluster_name, Validity::days(days))?;
        ca.write(&directory.pem(name), &directory.key(name))?;
        format.print(
            &json!({"certificate": directory.pem(name), "key": directory.key(name)}),
            || {
                format!(
                    "{} with {}",
                    directory.pem(name).display(),
                    directory.key(name).display()
                )
            },
        )?;
    }
    Ok(())
}

const NODE_CA: &str = "node-ca";
const CLIENT_CA: &str = "client-ca";

fn create_private(directory: &Path) -> Result<(), CliError> {
    match durable::create_directories(directory, 0o700) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(CliError::Other(format!("{}: {error}", directory.display())))
        }
        _ => Ok(()),
    }
}
