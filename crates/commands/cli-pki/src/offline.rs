//! `conclave pki request-issuer` and `install-issuer`, between which a root outside the cluster signs an intermediate.

use crate::{Engine, MountArgs, encode_pem, files, issue::read_bytes, setup::key_type_parser};
use clap::Args;
use conclave_cli_admin::text::file_name;
use conclave_cli_connection::vault::VaultSession;
use conclave_cli_io::{CliError, output::Format, replacement::Replacement};
use conclave_cli_tasks::report::{print_result, run_task};
use conclave_files::{certificate::CertificateInfo, pem, text};
use conclave_proto::tasks::{
    StepOutcome, TaskReport,
    pki::{CaKeyType, InstallIssuerRequest, IssuerCsrRequest, IssuerCsrResult},
};
use std::{
    io::Write,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// Write the request of an intermediate CA, for an offline root
///
/// The new key stays in the cluster, and the mount is created if needed. If it has a CA, the request has that CA's subject and
/// restrictions, and that CA keeps issuing until `install-issuer`.
#[derive(Args, Debug)]
#[command(mut_arg("timeout_s", |argument| argument.default_value("150s")))]
pub struct RequestIssuer {
    /// The intermediate's common name. Default: that of the current one
    #[arg(long, value_name = "NAME")]
    intermediate_name: Option<String>,
    /// The type of the new key. Default: that of the current one, or ecdsa-p256
    #[arg(long, value_name = "TYPE", value_parser = key_type_parser())]
    key_type: Option<CaKeyType>,
    /// The file for the request. Default: standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    #[command(flatten)]
    mount: MountArgs,
}

/// Install the intermediate CA that an offline root has signed
///
/// It becomes the default issuer if the mount has its key, its chain is valid, and it has the restrictions of the current one.
/// That one keeps signing its CRL.
#[derive(Args, Debug)]
pub struct InstallIssuer {
    /// The signed certificate, and those above it that the mount lacks, in PEM or DER
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Continue although the new chain lacks or changes a restriction of the current one
    #[arg(long)]
    allow_changed_restrictions: bool,
    /// Show what would be written
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    mount: MountArgs,
}

impl RequestIssuer {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        // A file that cannot be written must fail the command before a key is generated.
        let output = self.output.as_deref();
        let file = output
            .map(|path| files::begin_public(path, self.replacement, format))
            .transpose()?;
        let request = IssuerCsrRequest {
            mount: self.mount.mount.clone(),
            intermediate_name: self.intermediate_name.clone(),
            key_type: self.key_type,
            dry_run: false,
        };
        let (result, next_command) = VaultSession::run(&self.mount.scope, format, async |session| {
            let result: IssuerCsrResult = run_task(session, "pki/request", &request).await?;
            let mount = self.mount.select(Engine::Pki).open(session);
            Ok((result, mount.command("install-issuer SIGNED.pem ROOT.pem")))
        })
        .await?;
        for warning in &result.report.warnings {
            format.warn(warning);
        }
        let csr = result.csr.as_deref().map(str::trim_end);
        let csr = csr.ok_or_else(|| CliError::Other("the response has no certificate request".to_owned()))?;
        let Some(mut file) = file else {
            return format.print(&result, || csr.to_owned());
        };
        let stream = file.summary_stream();
        writeln!(file, "{csr}")?;
        file.finish()?;
        format.print_to(stream, &result, || {
            format!("Have the root sign the request with its extensions, and then run: {next_command}")
        })
    }
}

impl InstallIssuer {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        // Only certificates are sent, even if a file also has the root's key.
        let mut blocks = Vec::new();
        for path in &self.files {
            let invalid = |reason| CliError::Invalid(format!("{}: {reason}", file_name(path)));
            blocks.extend(read_certificates(path).map_err(invalid)?);
        }
        let request = InstallIssuerRequest {
            mount: self.mount.mount.clone(),
            certificates: blocks.join("\n"),
            allow_changed_restrictions: self.allow_changed_restrictions,
            dry_run: self.dry_run,
        };
        VaultSession::run(&self.mount.scope, format, async |session| {
            let report: TaskReport = run_task(session, "pki/install", &request).await?;
            let mount = self.mount.select(Engine::Pki).open(session);
            let advice = format!(
                "Conclave cannot sign the root's CRL. Publish and renew it yourself, or verifiers that check it reject this CA.\n\
                 If the mount has no role and URLs yet: {}",
                mount.command("setup --domain DOMAIN")
            );
            // A renewal also updates the default issuer.
            let is_first = report
                .steps
                .iter()
                .all(|step| step.outcome == StepOutcome::Created);
            print_result(
                &report,
                &report,
                format,
                Vec::from_iter(is_first.then_some(advice)),
            )
        })
        .await
    }
}

/// A file's certificates, each in PEM.
fn read_certificates(path: &Path) -> Result<Vec<String>, String> {
    const LABEL: &str = "CERTIFICATE";
    let bytes = read_bytes(path).map_err(|error| error.to_string())?;
    if CertificateInfo::from_der(&bytes).is_some() {
        return Ok(vec![encode_pem(LABEL, &bytes)]);
    }
    let text = Zeroizing::new(text::decode(&bytes).map_err(|error| error.to_string())?);
    let blocks: Result<Vec<_>, _> = pem::parse_blocks(&text, &[LABEL]).into_iter().collect();
    match blocks.map_err(|error| error.to_string())?.as_slice() {
        [] => Err("it has no certificate; convert PKCS #7 with `openssl pkcs7 -print_certs`".to_owned()),
        blocks => Ok(blocks.iter().map(|(_, der)| encode_pem(LABEL, der)).collect()),
    }
}
