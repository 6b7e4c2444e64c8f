//! `conclave pki issue` and `sign`.

use crate::{
    Engine, LocalOrder, Mount, MountArgs, ROLE,
    certificate::{Certificate, encode_pem},
    files,
    setup::parse_ttl_s,
};
use clap::{Args, ValueEnum};
use conclave_cli_admin::text::{file_name, is_standard_input};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line},
    replacement::Replacement,
};
use conclave_files::{pem, text};
use conclave_key_algorithms::{KeyError, KeyMaterial, KeySpec, KeyType, SlowPool};
use conclave_proto::tasks::SecretText;
use conclave_vault_client::{Phrase, Reason};
use conclave_x509::{
    AltNames, Extensions, PrivateKeyFormat, SignatureAlgorithm, Subject, SubjectKey, create_request,
    private_key_pem,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{self, Read, Write},
    net::IpAddr,
    path::{Path, PathBuf},
};
use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer};
use zeroize::Zeroizing;

pub(crate) const DEFAULT_ROLE: &str = "default";
/// RFC 5280's limit.
const COMMON_NAME_BYTES_MAX: usize = 64;
/// Far above the size of a request, also with its key and a chain.
const REQUEST_FILE_BYTES_MAX: u64 = 1 << 20;

/// Create a key and a certificate from a PKI mount
///
/// It writes FILE.key, with mode 0600, and FILE.pem, which has the certificate and its intermediates. The key is generated on this
/// host, for which a token needs `update` on sign/ROLE. If the token has only issue/ROLE, a node
/// generates it and keeps no copy.
#[derive(Args, Debug)]
pub struct Issue {
    /// A DNS name, IP address, email address or URI. The first is also the common name, if it can be one
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// The base name of the files. Default: the first name
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace the files if they exist, as for a renewal. They keep their owner, group and mode, but the key is never readable
    /// by others
    #[arg(long)]
    replace: bool,
    /// Generate a key of this type on this host, or fail. Default: ecdsa-p256, or what the role requires
    #[arg(long, value_name = "TYPE")]
    key_type: Option<LocalKeyType>,
    #[command(flatten)]
    order: OrderArgs,
}

/// Have a PKI mount sign a certificate request
///
/// It prints the certificate and its intermediates. A token needs `update` on sign/ROLE.
#[derive(Args, Debug)]
pub struct Sign {
    /// The request (CSR) in PEM or DER, or - for standard input
    #[arg(value_name = "CSR")]
    request: PathBuf,
    /// A name, for a role that does not take them from the request. Can be repeated
    #[arg(long = "name", value_name = "NAME")]
    names: Vec<String>,
    /// Write them to this file
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    #[command(flatten)]
    order: OrderArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct OrderArgs {
    /// The role, as NAME or MOUNT/NAME. It decides what is allowed
    #[arg(long, value_name = "NAME", default_value = DEFAULT_ROLE)]
    role: String,
    /// The certificate's lifetime. Default: the role's
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
    ttl: Option<u64>,
    #[command(flatten)]
    mount: MountArgs,
}

/// A value of `--key-type`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LocalKeyType {
    EcdsaP256,
    EcdsaP384,
    Ed25519,
    #[value(name = "rsa-2048")]
    Rsa2048,
    #[value(name = "rsa-3072")]
    Rsa3072,
    #[value(name = "rsa-4096")]
    Rsa4096,
}

#[derive(Deserialize)]
pub(crate) struct IssueResponse {
    certificate: String,
    pub(crate) ca_chain: Option<Vec<String>>,
    private_key: Option<SecretText>,
}

/// The names of a request, by their form.
pub(crate) struct Names<'a> {
    pub(crate) common_name: Option<&'a str>,
    /// Each name with the request's field for it.
    alternatives: Vec<(&'a str, &'static str)>,
    alt_names: AltNames,
}

impl Issue {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let names = Names::parse(&self.names)?;
        let (key_path, certificate_path) = (self.path("key")?, self.path("pem")?);
        // A file that cannot be written must fail the command before a certificate is issued.
        let mut key_file = files::begin_renewal(&key_path, 0o600, 0o660)?;
        let mut certificate_file = files::begin_renewal(&certificate_path, 0o644, 0o666)?;
        let obtain = async |mount: &Mount<'_>, role: &str| self.obtain(mount, role, &names).await;
        let (response, key) = self
            .order
            .mount
            .select(Engine::Pki)
            .run_named(ROLE, &self.order.role, format, obtain)
            .await?;
        let (certificate, chain) = response.chain()?;
        writeln!(key_file, "{}", key.trim_end())?;
        certificate_file.write_all(chain.as_bytes())?;
        key_file.finish()?;
        certificate_file.finish()?;
        let mut result = json!(certificate);
        (result["certificate_file"], result["key_file"]) = (json!(certificate_path), json!(key_path));
        format.print(&result, || {
            let files = format!("{} with {}", certificate_path.display(), key_path.display());
            format!("{files}: {}", summary(&certificate))
        })
    }

    fn path(&self, extension: &str) -> Result<PathBuf, CliError> {
        let is_unusual = |character: char| !character.is_ascii_alphanumeric() && !".-".contains(character);
        let default = || PathBuf::from(self.names[0].replace(is_unusual, "_"));
        let mut path = self.output.clone().unwrap_or_else(default).into_os_string();
        if path == "-" || path.as_encoded_bytes().ends_with(b"/") {
            return Err(CliError::Usage(
                "--output takes the base name of two files, such as tls/web for tls/web.key and tls/web.pem"
                    .to_owned(),
            ));
        }
        path.push(format!(".{extension}"));
        let path = PathBuf::from(path);
        let replace = self.replace;
        Replacement { replace }.require(&path)?;
        Ok(path)
    }

    /// Returns the response, and the private key in PEM.
    async fn obtain(
        &self,
        mount: &Mount<'_>,
        role: &str,
        names: &Names<'_>,
    ) -> Result<(IssueResponse, Zeroizing<String>), CliError> {
        let mut local_order = LocalOrder::new(None, &self.names, self.key_type, None)?;
        let sign = |fields: Value| self.order.send(mount, role, "sign", fields, true);
        let refusal = match local_order.sign(sign).await {
            Ok(signed) => return Ok(signed),
            Err(error) if self.key_type.is_none() && needs_remote_key(&error) => error,
            Err(error) => return Err(error),
        };
        let mut fields = names.fields();
        fields["private_key_format"] = "pkcs8".into();
        let mut response = match self.order.send(mount, role, "issue", fields, false).await {
            Err(error) if error.is_denied() => return Err(refusal),
            response => response?,
        };
        mount.session.warn(&format!(
            "A node generated the key, because signing a local one failed: {refusal}"
        ));
        let key = response.private_key.take();
        let key = key.ok_or_else(|| CliError::Other("the response has no private key".to_owned()))?;
        Ok((response, key.0))
    }
}

impl Sign {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let mut fields = Names::parse(&self.names)?.fields();
        fields["csr"] = read_request(&self.request)?.into();
        let file = self
            .output
            .as_deref()
            .map(|path| files::begin_public(path, self.replacement, format))
            .transpose()?;
        let sign =
            async |mount: &Mount<'_>, role: &str| self.order.send(mount, role, "sign", fields, false).await;
        let (certificate, chain) = self
            .order
            .mount
            .select(Engine::Pki)
            .run_named(ROLE, &self.order.role, format, sign)
            .await?
            .chain()?;
        let mut result = json!(certificate);
        let Some(mut file) = file else {
            result["certificate"] = chain.as_str().into();
            return format.print(&result, || chain.trim_end().to_owned());
        };
        let stream = file.summary_stream();
        file.write_all(chain.as_bytes())?;
        file.finish()?;
        result["certificate_file"] = json!(self.output);
        format.print_to(stream, &result, || format!("Signed {}", summary(&certificate)))
    }
}

impl OrderArgs {
    /// `has_names_twice`: the fields repeat the CSR's names, because a role uses only one of them, and warns about the other.
    async fn send(
        &self,
        mount: &Mount<'_>,
        role: &str,
        route: &str,
        mut fields: Value,
        has_names_twice: bool,
    ) -> Result<IssueResponse, CliError> {
        if let Some(ttl_s) = self.ttl {
            fields["ttl"] = format!("{ttl_s}s").into();
        }
        let path = mount.object_route(route, role)?;
        let request = VaultRequest::write(&path, &fields).may_generate_rsa_key(route == "issue");
        let response = mount.session.send_quietly(request).await?;
        for warning in response.warnings() {
            if !(has_names_twice && Phrase::CsrNamesWarning.is_in(&warning)) {
                mount.session.warn(&warning);
            }
        }
        response.data()
    }
}

impl LocalKeyType {
    pub(crate) fn key_type(self) -> KeyType {
        match self {
            Self::EcdsaP256 => KeyType::EcdsaP256,
            Self::EcdsaP384 => KeyType::EcdsaP384,
            Self::Ed25519 => KeyType::Ed25519,
            Self::Rsa2048 => KeyType::Rsa2048,
            Self::Rsa3072 => KeyType::Rsa3072,
            Self::Rsa4096 => KeyType::Rsa4096,
        }
    }
}

impl IssueResponse {
    /// The certificate, and what a server presents: it and its chain without roots.
    pub(crate) fn chain(&self) -> Result<(Certificate, String), CliError> {
        let certificate = Certificate::from_pem(&self.certificate)?;
        let mut chain = certificate.pem.clone();
        for issuer in self.ca_chain.iter().flatten() {
            let issuer = Certificate::from_pem(issuer)?;
            if !issuer.is_root {
                chain += &issuer.pem;
            }
        }
        Ok((certificate, chain))
    }
}

impl<'a> Names<'a> {
    pub(crate) fn parse(names: &'a [String]) -> Result<Self, CliError> {
        let (mut alternatives, mut alt_names) = (Vec::new(), AltNames::default());
        for name in names {
            // The request's fields are lists with commas.
            let is_plain = |character: char| character.is_ascii_graphic() && character != ',';
            if name.is_empty() || !name.chars().all(is_plain) {
                return Err(CliError::Usage(format!(
                    "{name:?} is not one name in ASCII; give each name as an argument, and an international domain as xn--"
                )));
            }
            let field = match name.parse::<IpAddr>() {
                Ok(address) => {
                    alt_names.ip_addresses.push(address);
                    "ip_sans"
                }
                Err(_) if name.contains(':') => {
                    alt_names.uris.push(name.clone());
                    "uri_sans"
                }
                Err(_) if name.contains('@') => {
                    alt_names.email_addresses.push(name.clone());
                    "alt_names"
                }
                Err(_) => {
                    alt_names.dns_names.push(name.clone());
                    "alt_names"
                }
            };
            alternatives.push((name.as_str(), field));
        }
        let first = alternatives.first().copied();
        let first =
            first.filter(|&(name, field)| name.len() <= COMMON_NAME_BYTES_MAX && field == "alt_names");
        Ok(Self {
            common_name: first.map(|(name, _)| name),
            alternatives,
            alt_names,
        })
    }

    /// A new private key in PEM, and the fields with its CSR. An RSA key takes seconds on another thread, which stops if
    /// the future is dropped.
    pub(crate) async fn with_new_key(
        &self,
        key_type: Option<KeyType>,
    ) -> Result<(Zeroizing<String>, Value), CliError> {
        let spec = KeySpec::of(key_type.unwrap_or(KeyType::EcdsaP256));
        let key = SlowPool::shared().generate(spec).await;
        key.and_then(|key| self.with_key(&key))
            .map_err(|error| CliError::Other(format!("cannot create a key and its request: {error}")))
    }

    fn with_key(&self, key: &KeyMaterial) -> Result<(Zeroizing<String>, Value), KeyError> {
        let subject = Subject {
            common_name: self.common_name.unwrap_or_default().to_owned(),
            ..Subject::default()
        };
        let extensions = Extensions {
            alt_names: self.alt_names.clone(),
            ..Extensions::default()
        };
        let algorithm = SignatureAlgorithm::select(&SubjectKey::of(key)?, 0, false)?;
        let request = create_request(&subject.to_name(), &extensions, key, algorithm)?;
        let mut fields = self.fields();
        fields["csr"] = encode_pem("CERTIFICATE REQUEST", &request).into();
        let mut key_pem = private_key_pem(key, PrivateKeyFormat::Pkcs8)?;
        key_pem.push('\n');
        Ok((key_pem, fields))
    }

    /// A policy may restrict fields, so none is sent without need.
    fn fields(&self) -> Value {
        let mut fields = json!({});
        for &(name, field) in &self.alternatives {
            let field = match self.common_name == Some(name) {
                true => "common_name",
                false => field,
            };
            fields[field] = match fields[field].as_str().filter(|_| field != "common_name") {
                Some(earlier) => format!("{earlier},{name}").into(),
                None => name.into(),
            };
        }
        fields
    }
}

/// Whether `issue` may succeed where `sign` failed.
fn needs_remote_key(error: &CliError) -> bool {
    matches!(error.reason(), Reason::PermissionDenied | Reason::KeyNotAllowed)
}

/// Only the request is sent, because its file may have the private key too.
fn read_request(path: &Path) -> Result<String, CliError> {
    let invalid = |reason: String| CliError::Invalid(format!("{}: {reason}", file_name(path)));
    let bytes = read_bytes(path).map_err(|error| invalid(error.to_string()))?;
    if matches!(X509CertificationRequest::from_der(&bytes), Ok(([], _))) {
        return Ok(encode_pem("CERTIFICATE REQUEST", &bytes));
    }
    let text = text::decode(&bytes)
        .map(Zeroizing::new)
        .map_err(|error| match bytes[..] {
            // A DER sequence, such as a certificate or a key.
            [0x30, ..] => invalid("it is not one certificate request in PEM or DER".to_owned()),
            _ => invalid(error.to_string()),
        })?;
    // Windows and Java write the older label.
    let text = Zeroizing::new(text.replace("NEW CERTIFICATE REQUEST-", "CERTIFICATE REQUEST-"));
    let requests: Result<Vec<_>, _> = pem::parse_blocks(&text, &["CERTIFICATE REQUEST"])
        .into_iter()
        .collect();
    match requests.map_err(|error| invalid(error.to_string()))?.as_slice() {
        [(_, der)] => Ok(encode_pem("CERTIFICATE REQUEST", der)),
        requests => Err(invalid(format!(
            "expected one CERTIFICATE REQUEST in PEM, and found {}",
            requests.len()
        ))),
    }
}

pub(crate) fn read_bytes(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let input: Box<dyn Read> = match is_standard_input(path) {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    let mut bytes = Zeroizing::new(Vec::new());
    match input.take(REQUEST_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 {
        0 => Err(io::Error::other("it is empty")),
        1..=REQUEST_FILE_BYTES_MAX => Ok(bytes),
        _ => Err(io::Error::other("it has more than 1 MiB")),
    }
}

fn summary(certificate: &Certificate) -> String {
    format!(
        "{}, valid until {}\nSerial number: {}",
        one_line(&certificate.label()),
        certificate.not_after,
        certificate.serial_number
    )
}
