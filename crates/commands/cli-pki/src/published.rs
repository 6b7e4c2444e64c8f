//! `conclave pki issuer list`, `chain` and `crl`. Their routes need no token.

use crate::{Engine, ISSUER, Mount, MountArgs, certificate::Certificate, files, import::Import};
use clap::{Args, Subcommand, builder::ArgPredicate};
use conclave_cli_admin::text::write_exactly;
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, table},
    replacement::Replacement,
};
use conclave_client::ClientError;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::HashSet, fs, io::Write, path::PathBuf};

#[derive(Subcommand, Debug)]
pub enum IssuerAction {
    List(Issuers),
    Import(Import),
}

/// List the issuers of a PKI mount
///
/// An issuer is also shown as revoked if another mount has revoked it, or a CA above it. It needs no token.
#[derive(Args, Debug)]
pub struct Issuers {
    #[command(flatten)]
    mount: MountArgs,
}

/// Print the CA certificates of a PKI mount, from the issuer up to the root
///
/// It needs no token.
#[derive(Args, Debug)]
pub struct Chain {
    /// Only the root, which clients must trust. It never prints a revoked one
    #[arg(long)]
    root: bool,
    /// Those of every issuer that has neither expired nor been revoked, as needed during a rotation
    #[arg(long, conflicts_with = "issuer")]
    all_issuers: bool,
    #[command(flatten)]
    download: DownloadArgs,
}

/// Print the current CRLs of a PKI mount's issuers
///
/// Without --issuer it prints all, the default issuer's first, because verifiers also need those of former issuers. It needs no token.
#[derive(Args, Debug)]
pub struct Crl {
    /// Write one CRL in DER, instead of PEM
    #[arg(long, requires = "output")]
    der: bool,
    #[command(flatten)]
    download: DownloadArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct DownloadArgs {
    /// Whether --issuer was given. Defaults apply in this order, so that option's own does not count
    #[arg(
        long,
        hide = true,
        default_value_if("issuer", ArgPredicate::IsPresent, "true")
    )]
    one_issuer: bool,
    /// Only the issuer with this name or ID, or `default`
    #[arg(
        long,
        value_name = "ISSUER",
        default_value = "default",
        hide_default_value = true
    )]
    issuer: String,
    /// Write it to this file, which is replaced atomically
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    #[command(flatten)]
    mount: MountArgs,
}

/// A mount's issuers, each with its `issuer_id`, in the order of their expiry.
pub(crate) async fn list_issuers(mount: &Mount<'_>) -> Result<Vec<Value>, CliError> {
    let list: Option<Value> = mount
        .session
        .find(VaultRequest::list(&mount.route("issuers")))
        .await?;
    let mut issuers = Vec::new();
    for (id, issuer) in list.unwrap_or_default()["key_info"]
        .as_object()
        .into_iter()
        .flatten()
    {
        let mut issuer = issuer.clone();
        issuer["issuer_id"] = id.as_str().into();
        issuers.push(issuer);
    }
    issuers.sort_by_key(|issuer| issuer["not_after"].to_string());
    Ok(issuers)
}

/// The issuers that have a key, the default one first.
pub(crate) async fn list_signers(mount: &Mount<'_>) -> Result<Vec<Value>, CliError> {
    let mut issuers = list_issuers(mount).await?;
    issuers.retain(has_key);
    issuers.sort_by_key(|issuer| issuer["is_default"] != true);
    Ok(issuers)
}

fn has_key(issuer: &Value) -> bool {
    issuer["key_id"].as_str().is_some_and(|id| !id.is_empty())
}

pub(crate) fn id_of(issuer: &Value) -> &str {
    issuer["issuer_id"].as_str().unwrap_or_default()
}

/// X.509's time for "never" does not fit a `Timestamp`.
fn is_expired(issuer: &Value) -> bool {
    let not_after = issuer["not_after"].as_str().unwrap_or_default();
    not_after
        .parse::<Timestamp>()
        .is_ok_and(|time| time < Timestamp::now())
}

/// Whether any mount has revoked the issuer or a CA above it. A node of release 0.4 reports only this mount's revocations.
fn is_revoked(issuer: &Value) -> bool {
    issuer["revoked"] == true || issuer["chain_revoked"] == true
}

impl Issuers {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let list = async |mount: &Mount<'_>| list_issuers(mount).await;
        let issuers = self
            .mount
            .select(Engine::Pki)
            .run_without_token(format, list)
            .await?;
        format.print(&issuers, || {
            let rows: Vec<_> = issuers.iter().map(issuer_row).collect();
            table(["SUBJECT", "EXPIRES", "STATE", "NAME", "ID", "SERIAL"], &rows)
        })
    }
}

impl Chain {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let read = async |mount: &Mount<'_>, name: &str| self.read_all(mount, name).await;
        let selection = self.download.mount.select(Engine::Pki);
        let text = selection
            .run_named_without_token(ISSUER, &self.download.issuer, format, read)
            .await?
            .concat();
        if text.is_empty() {
            let message = "the mount does not have this issuer's root; import it at issuers/import/cert";
            return Err(ClientError::NotFound(message.to_owned()).into());
        }
        self.download.write("certificates", text.as_bytes(), format)
    }

    /// Other issuers are added only on request, because trusting their roots is the operator's decision.
    async fn read_all(&self, mount: &Mount<'_>, name: &str) -> Result<Vec<String>, CliError> {
        let mut certificates = match self.all_issuers {
            true => Vec::new(),
            false => self.read(mount, name).await?,
        };
        let issuers = list_issuers(mount).await?;
        let mut revoked = Vec::new();
        for issuer in issuers.iter().filter(|issuer| is_revoked(issuer)) {
            let path = mount.route(&format!("issuer/{}/json", id_of(issuer)));
            if let Some(view) = mount.session.read::<Value>(&path).await? {
                revoked.push(Certificate::from_pem(view["certificate"].as_str().unwrap_or_default())?.pem);
            }
        }
        if !self.all_issuers && !self.root {
            if certificates.iter().any(|pem| revoked.contains(pem)) {
                mount.session.warn("this chain has a revoked CA");
            }
            return Ok(certificates);
        }
        let signers = issuers.iter().filter(|issuer| {
            !self.download.one_issuer && has_key(issuer) && issuer["revoked"] != true && !is_expired(issuer)
        });
        let mut signers: Vec<&Value> = signers.collect();
        signers.sort_by_key(|issuer| issuer["is_default"] != true);
        for issuer in signers {
            let mut others = self.read(mount, id_of(issuer)).await?;
            others.retain(|pem| !certificates.contains(pem));
            if self.all_issuers {
                certificates.extend(others);
            } else if others.iter().any(|pem| !revoked.contains(pem)) {
                mount.session.warn(&format!(
                    "issuer {} has another root; --all-issuers adds it",
                    id_of(issuer)
                ));
            }
        }
        // No CRL lists a root, so only its removal from their trust stores reaches verifiers.
        let has_revoked = certificates.iter().any(|pem| revoked.contains(pem));
        certificates.retain(|pem| !revoked.contains(pem));
        if certificates.is_empty() && (has_revoked || (self.all_issuers && !revoked.is_empty())) {
            return Err(CliError::Invalid(format!(
                "the CA is revoked, so clients must stop trusting it; see `{}`",
                mount.command("issuer list")
            )));
        }
        if issuers.iter().any(|issuer| issuer["crl_withheld"] == true) {
            self.protect_trust_store(mount, &certificates.concat())?;
        }
        Ok(certificates)
    }

    /// A restore can bring back a revoked root and lose its successor, so a file from before it must not change.
    fn protect_trust_store(&self, mount: &Mount<'_>, text: &str) -> Result<(), CliError> {
        let doubt = format!(
            "{mount} may have lost revocations, so these CAs may be revoked; see `{}`",
            mount.command("revocation status")
        );
        if let Some(path) = &self.download.output
            && path.is_file()
            && fs::read(path).is_ok_and(|present| !present.is_empty() && present != text.as_bytes())
        {
            return Err(CliError::Other(format!(
                "{} is unchanged: {doubt}",
                path.display()
            )));
        }
        mount.session.warn(&doubt);
        Ok(())
    }

    async fn read(&self, mount: &Mount<'_>, name: &str) -> Result<Vec<String>, CliError> {
        #[derive(Deserialize)]
        struct Issuer {
            ca_chain: Vec<String>,
        }
        let issuer: Option<Issuer> = mount
            .session
            .read(&mount.route(&format!("issuer/{name}/json")))
            .await?;
        let mut certificates = Vec::new();
        for pem in issuer
            .ok_or_else(|| self.download.missing(mount, "issuer"))?
            .ca_chain
        {
            let certificate = Certificate::from_pem(&pem)?;
            if !self.root || certificate.is_root {
                certificates.push(certificate.pem);
            }
        }
        Ok(certificates)
    }
}

impl Crl {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let read = async |mount: &Mount<'_>, name: &str| self.read_all(mount, name).await;
        let selection = self.download.mount.select(Engine::Pki);
        let bytes = selection
            .run_named_without_token(ISSUER, &self.download.issuer, format, read)
            .await?;
        self.download.write("crl", &bytes, format)
    }

    /// Fails if any CRL is withheld, so that a file keeps the last copy of it.
    async fn read_all(&self, mount: &Mount<'_>, name: &str) -> Result<Vec<u8>, CliError> {
        let mut issuers = match self.download.one_issuer {
            true => Vec::new(),
            false => list_signers(mount).await?,
        };
        // Issuers with the same key and subject share a CRL.
        let mut lists = HashSet::new();
        issuers.retain(|issuer| lists.insert((issuer["key_id"].to_string(), issuer["subject"].to_string())));
        let mut bytes = Vec::new();
        for issuer in &issuers {
            let omit = |reason: &str| {
                mount.session.warn(&format!(
                    "the CRL of issuer {} is left out: {reason}",
                    id_of(issuer)
                ))
            };
            if self.der && issuer["is_default"] != true {
                omit("a file in DER has only one; fetch it with --issuer");
                continue;
            }
            match self.read(mount, id_of(issuer)).await {
                Ok(list) => bytes.extend(list),
                Err(error) => match error.client_error() {
                    // It may not sign CRLs.
                    Some(ClientError::Invalid(reason)) if issuer["is_default"] != true => omit(reason),
                    _ => return Err(error),
                },
            }
        }
        match bytes.is_empty() {
            true => self.read(mount, name).await,
            false => Ok(bytes),
        }
    }

    async fn read(&self, mount: &Mount<'_>, name: &str) -> Result<Vec<u8>, CliError> {
        let path = mount.route(&format!(
            "issuer/{name}/crl/{}",
            if self.der { "der" } else { "pem" }
        ));
        let mut bytes = mount
            .session
            .send(VaultRequest::read(&path))
            .await?
            .body()
            .to_vec();
        if bytes.is_empty() {
            return Err(self.download.missing(mount, "CRL of the issuer"));
        }
        // Files of several CRLs are made by concatenation.
        if !self.der && !bytes.ends_with(b"\n") {
            bytes.push(b'\n');
        }
        Ok(bytes)
    }
}

impl DownloadArgs {
    fn missing(&self, mount: &Mount<'_>, noun: &str) -> CliError {
        let command = mount.command("issuer list");
        ClientError::NotFound(format!("{mount} has no {noun} {}; see `{command}`", self.issuer)).into()
    }

    /// `field` names the text in JSON.
    fn write(&self, field: &str, bytes: &[u8], format: Format) -> Result<(), CliError> {
        let Some(path) = &self.output else {
            return match format {
                Format::Text => write_exactly(bytes),
                Format::Json => format.print(&json!({ field: String::from_utf8_lossy(bytes) }), String::new),
            };
        };
        let mut file = files::begin_public(path, self.replacement, format)?;
        let stream = file.summary_stream();
        file.write_all(bytes)?;
        file.finish()?;
        format.print_to(stream, &json!({"file": path}), String::new)
    }
}

fn issuer_row(issuer: &Value) -> [String; 6] {
    let cell = |field: &str| {
        one_line(
            issuer[field]
                .as_str()
                .filter(|text| !text.is_empty())
                .unwrap_or("-"),
        )
    };
    let is_expired = is_expired(issuer);
    let is_revoked = is_revoked(issuer);
    let states = [
        (issuer["is_default"] == true, "default"),
        (is_revoked, "revoked"),
        (is_expired, "expired"),
        (!is_revoked && !is_expired, "not expired"),
        (cell("key_id") == "-", "no key"),
    ];
    let states: Vec<&str> = states
        .into_iter()
        .filter_map(|(applies, state)| applies.then_some(state))
        .collect();
    [
        cell("subject"),
        cell("not_after"),
        states.join(", "),
        cell("issuer_name"),
        cell("issuer_id"),
        cell("serial_number"),
    ]
}
