//! `conclave pki issuer import`. The key is sent last, so the mount never signs a CRL that lacks the CA's revocations, and an
//! interrupted import can be repeated.

use crate::{
    Engine, Mount, MountArgs,
    ca_files::CaFiles,
    published::list_issuers,
    revocation::{lists_of, read_lists, read_status, send_list, withheld_issuers},
};
use clap::{ArgGroup, Args};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line},
};
use conclave_x509::{Certificate, Crl, format_time};
use jiff::Timestamp;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::PathBuf};
use zeroize::Zeroizing;

/// Within the limits of `certs/import`.
const ISSUED_PER_REQUEST: usize = 100;

/// Import an existing CA with its key and its last CRL
///
/// It creates the mount if needed, and warns about what will not work. A token needs `list` on issuers, `read` on
/// revocation-status, `patch` on issuer/*, and `update` on issuers/import/* and crl/*. Issued certificates also need `update`
/// and `sudo` on certs/import, and --default needs `update` on config/issuers.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("history").required(true)))]
pub struct Import {
    /// The issuer's name in the mount
    #[arg(value_parser = parse_issuer_name)]
    name: String,
    /// Its key, its certificate, its parents and what it has issued, in PEM, DER or PKCS #12
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Its last complete CRL, in PEM or DER
    #[arg(long, value_name = "FILE", group = "history")]
    crl: Option<PathBuf>,
    /// Confirm that it has revoked no certificate
    #[arg(long, group = "history")]
    nothing_revoked: bool,
    /// Read the key's password from this file, or "-" for standard input. Default: ask
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Make it the default issuer, even if the mount has one
    #[arg(long)]
    default: bool,
    #[command(flatten)]
    mount: MountArgs,
}

/// Creates a mount unless it exists, and returns whether it did. The token needs no permission for an existing one.
pub async fn enable_mount(mount: &Mount<'_>) -> Result<bool, CliError> {
    // The route takes a final `/tune` for the settings of the mount before it.
    if mount.path.ends_with("/tune") {
        return Err(CliError::Usage(format!(
            "{:?} is not the path of a mount",
            mount.path
        )));
    }
    let lookup = format!("sys/internal/ui/mounts/{}", mount.path);
    match mount.session.read::<Value>(&lookup).await {
        Ok(Some(_)) => return Ok(false),
        Err(error) if !error.is_denied() && !error.is_not_found() => return Err(error),
        _ => {}
    }
    let (path, fields) = (
        format!("sys/mounts/{}", mount.path),
        json!({"type": mount.engine.name()}),
    );
    mount
        .session
        .send(VaultRequest::write(&path, &fields))
        .await
        .map(|_| true)
}

impl Import {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let ca = CaFiles::read(&self.files, self.password_file.as_deref())?;
        let crls = self.read_crls(&ca, format)?;
        let work = async |mount: &Mount<'_>| {
            enable_mount(mount).await?;
            self.check_mount(mount, &ca.certificate).await?;
            let result = self.send(mount, &ca, &crls).await.inspect_err(|_| {
                format.warn("the import is unfinished; correct the cause, and repeat the command");
            })?;
            warn_about_gaps(&ca, format);
            format.print(&result, || {
                let next = match result["is_default"] == true {
                    true => format!("`{}` adds URLs and a role.", mount.command("setup --domain DOMAIN")),
                    false => "The default issuer is unchanged; --default selects this one.".to_owned(),
                };
                format!(
                    "Imported {} into {mount} as issuer {}. Revocations: {}. Unexpired certificates: {}.\n\
                     By default its CRLs now expire after 72 hours. If a verifier reads them from a file, run `{}` hourly.\n{next}",
                    one_line(&ca.certificate.subject.to_string()),
                    self.name,
                    result["revocations"],
                    result["certificates"],
                    mount.command("crl --output FILE")
                )
            })
        };
        self.mount.select(Engine::Pki).run(format, work).await
    }

    /// The CRLs of the CA and its parents in the file of `--crl`.
    fn read_crls(&self, ca: &CaFiles, format: Format) -> Result<Vec<Vec<u8>>, CliError> {
        let Some(path) = &self.crl else {
            return Ok(Vec::new());
        };
        let (file, mut lists, mut has_own) = (path.display(), Vec::new(), false);
        for der in read_lists(Engine::Pki, path)? {
            let crl = Crl::from_der(&der).map_err(|error| CliError::Invalid(format!("{file}: {error}")))?;
            let Some(signer) = ca.chain().find(|signer| crl.is_signed_by(signer)) else {
                format.warn(&format!(
                    "{file}: the CRL of {} is skipped, because no CA in the files signed it",
                    crl.issuer
                ));
                continue;
            };
            has_own |= *signer == ca.certificate;
            if crl.delta_base.is_some() || crl.is_indirect {
                return Err(CliError::Invalid(format!(
                    "{file} has a delta or indirect CRL; have the CA publish a complete one"
                )));
            }
            for child in ca
                .chain()
                .filter(|child| *child != signer && child.is_signed_by(signer))
            {
                if crl
                    .entries
                    .iter()
                    .any(|entry| entry.serial_number == child.serial_number)
                {
                    format.warn(&format!(
                        "{} is revoked, so verifiers reject chains with it",
                        child.subject
                    ));
                }
            }
            if let Some(time) = crl
                .next_update
                .filter(|time| *time < Timestamp::now().as_second())
            {
                format.warn(&format!(
                    "{file} expired at {}; if the CA has a newer CRL, import that too",
                    format_time(time)
                ));
            }
            lists.push(der);
        }
        let subject = &ca.certificate.subject;
        match has_own {
            true => Ok(lists),
            false => Err(CliError::Invalid(format!(
                "{file} has no CRL that {subject} signed with a better hash than SHA-1"
            ))),
        }
    }

    async fn check_mount(&self, mount: &Mount<'_>, ca: &Certificate) -> Result<(), CliError> {
        // An old CRL or a confirmation would also end the doubt about a restore.
        if !withheld_issuers(read_status(mount).await?).is_empty() {
            return Err(CliError::Other(format!(
                "{mount} withholds a CRL; run `conclave pki revocation settle` first"
            )));
        }
        if list_issuers(mount)
            .await?
            .iter()
            .any(|issuer| issuer["issuer_name"] == self.name.as_str())
        {
            let path = mount.route(&format!("issuer/{}/json", self.name));
            let issuer: Value = mount.session.read(&path).await?.unwrap_or_default();
            if issuer["certificate"].as_str().map(str::trim) != Some(ca.to_pem().as_str()) {
                return Err(CliError::Invalid(format!(
                    "another issuer of {mount} is named {}",
                    self.name
                )));
            }
        }
        Ok(())
    }

    async fn send(&self, mount: &Mount<'_>, ca: &CaFiles, crls: &[Vec<u8>]) -> Result<Value, CliError> {
        let (session, own_pem) = (mount.session, ca.certificate.to_pem());
        let data = write_quietly(mount, "issuers/import/cert", json!({"pem_bundle": own_pem})).await?;
        let id = data["mapping"]
            .as_object()
            .and_then(|mapping| mapping.keys().next());
        let id = id.ok_or_else(|| CliError::Other("the response names no issuer".to_owned()))?;
        let rename = VaultRequest::patch(
            &mount.object_route("issuer", id)?,
            &json!({"issuer_name": self.name}),
        );
        session.send_quietly(rename.idempotent()).await?;
        let (mut revocations, mut certificates) = (0, 0);
        let chain_pem: String = ca
            .chain()
            .map(|certificate| certificate.to_pem() + "\n")
            .collect();
        write_quietly(mount, "issuers/import/cert", json!({"pem_bundle": chain_pem})).await?;
        for crl in crls {
            let response = send_list(mount, Engine::Pki, crl, None, |warning| session.warn(warning)).await?;
            revocations += response.import.entries;
        }
        if self.nothing_revoked {
            write_quietly(mount, "crl/confirm", json!({"issuer_ref": id, "only": "import"})).await?;
        }
        for chunk in ca.issued.chunks(ISSUED_PER_REQUEST) {
            let items: Vec<Value> = chunk
                .iter()
                .map(|issued| json!({"certificate": issued.to_pem()}))
                .collect();
            let data = write_quietly(mount, "certs/import", json!({"certificates": items})).await?;
            if let Some(reason) = data["rejected"][0]["error"].as_str() {
                return Err(CliError::Invalid(format!(
                    "{reason}; leave that file out, or use another mount"
                )));
            }
            certificates += data["imported"].as_u64().unwrap_or(0) + data["existing"].as_u64().unwrap_or(0);
        }
        let bundle = Zeroizing::new([chain_pem.as_str(), ca.key_pem.as_str()].concat());
        let fields = BTreeMap::from([("pem_bundle", bundle.as_str())]);
        session
            .send(VaultRequest::write(&mount.route("issuers/import/bundle"), &fields).long_running())
            .await?;
        if self.default {
            write_quietly(mount, "config/issuers", json!({"default": id})).await?;
        }
        let issuers = list_issuers(mount).await?;
        let is_default = issuers
            .iter()
            .any(|issuer| issuer["issuer_id"] == id.as_str() && issuer["is_default"] == true);
        let status = read_status(mount).await?;
        let lists = lists_of(&status, Some(self.name.as_str()));
        Ok(json!({
            "issuer_id": id,
            "issuer_name": self.name,
            "is_default": is_default,
            "revocations": revocations,
            "certificates": certificates,
            "may_be_missing": lists.iter().any(|list| list.may_be_missing),
        }))
    }
}

/// The warnings of these steps are about the missing key, or are repeated at its import.
async fn write_quietly(mount: &Mount<'_>, route: &str, fields: Value) -> Result<Value, CliError> {
    let request = VaultRequest::write(&mount.route(route), &fields).idempotent();
    mount.session.send_quietly(request).await?.data()
}

/// Names what the files lack. The node names what their certificates do not allow.
fn warn_about_gaps(ca: &CaFiles, format: Format) {
    for certificate in ca.chain() {
        let (subject, issuer) = (&certificate.subject, &certificate.issuer);
        if certificate.not_after < Timestamp::now().as_second() {
            format.warn(&format!(
                "{subject} expired at {}, so verifiers reject chains with it",
                format_time(certificate.not_after)
            ));
        }
        if !certificate.is_self_signed() && !ca.chain().any(|parent| certificate.is_signed_by(parent)) {
            format.warn(&format!(
                "the chain ends at {subject}, because the files lack {issuer} or that signed with SHA-1; unless the mount has \
                 that CA, its constraints and expiry are not checked"
            ));
        }
    }
    if !ca.certificate.can_sign_crls() {
        format.warn("the CA lacks the key usage CRLSign, so only OCSP will report its revocations");
    }
    if ca.issued.is_empty() {
        format.warn(
            "the CA's earlier certificates are not in the inventory, and OCSP reports the valid ones as unknown; to change \
             that, repeat the command with their files",
        );
    }
}

pub fn parse_issuer_name(name: &str) -> Result<String, &'static str> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "_-.".contains(character);
    let is_valid = (1..=512).contains(&name.len())
        && name.chars().all(is_allowed)
        && name.trim_matches(['-', '.']) == name;
    match is_valid && !name.eq_ignore_ascii_case("default") {
        true => Ok(name.to_owned()),
        false => Err(
            "expected a name other than `default`, of letters, digits and underscores, with hyphens and dots between them",
        ),
    }
}
