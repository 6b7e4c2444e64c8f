//! `conclave login --print-command`: the command with which others log in to this cluster for the first time.
//!
//! A fingerprint is printed only for a CA that this host already trusts, and only after a connection with it has succeeded.

use crate::{
    CliError,
    connection::{ClusterSettings, Connection},
    location::shell_word,
    output::Format,
};
use conclave_client::connector::{PinnedCa, Trust, is_untrusted};
use conclave_files::{fingerprint::Fingerprint, pem};
use futures::{FutureExt, future::select_ok};
use serde_json::json;

/// Each candidate costs two connections. A larger file is a bundle of public CAs, which need no fingerprint.
const CANDIDATES_MAX: usize = 8;

/// `options` are the further options of the printed command, with their values.
pub(super) async fn print(
    connection: &Connection,
    options: Vec<(&str, &str)>,
    format: Format,
) -> Result<(), CliError> {
    let settings = connection.resolve_anonymous()?.settings;
    let trust = shareable_trust(&settings).await?;
    let urls = settings.base_urls()?;
    let addresses: Vec<String> = urls
        .iter()
        .map(|url| url.origin().ascii_serialization())
        .collect();
    let mut command = format!("conclave login --addresses {}", shell_word(&addresses.join(",")));
    let mut fingerprint = None;
    match trust {
        Some(Trust::Fingerprint(ca)) => {
            command += &format!(" --ca-sha256 {ca}");
            fingerprint = Some(ca.to_string());
        }
        Some(_) => {}
        None => {
            command += " --ca ca.pem";
            format.warn(&format!(
                "the server does not send its CA's certificate, so a fingerprint cannot work; hand out the {} as ca.pem",
                settings.trust
            ));
        }
    }
    for (option, value) in options {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        command += &format!(" {option}{separator}{}", shell_word(value));
    }
    let result = json!({"command": command, "addresses": addresses, "ca_sha256": fingerprint});
    format.print(&result, || command.clone())
}

/// A way to verify the nodes that needs no file, if there is one.
async fn shareable_trust(settings: &ClusterSettings) -> Result<Option<Trust>, CliError> {
    let client = settings.client()?;
    let requests = settings.addresses.iter().enumerate().map(|(position, address)| {
        let node = client.at(position);
        async move { node.authorities().await.map(|_| address) }.boxed()
    });
    let (address, _) = select_ok(requests).await?;
    let certificates = match &settings.trust {
        Trust::System => return Ok(Some(Trust::System)),
        Trust::File(path) => pem::certificates(path).map_err(|error| CliError::Usage(error.to_string()))?,
        Trust::Fingerprint(ca) => ca.certificate().cloned().into_iter().collect(),
    };
    let candidates = certificates
        .iter()
        .filter(|_| certificates.len() <= CANDIDATES_MAX);
    let candidates = candidates.map(|certificate| PinnedCa::new(Fingerprint::of(certificate).0));
    let candidates: Vec<Trust> = candidates.map(Trust::Fingerprint).collect();
    for trust in candidates.into_iter().chain([Trust::System]) {
        let newcomer = ClusterSettings::new(vec![address.clone()], trust, settings.timeout);
        let client = newcomer.client_routed_as(settings.has_ca_file())?;
        match client.authorities().await {
            Ok(_) => return Ok(Some(newcomer.trust)),
            Err(error) if is_untrusted(&error) => {}
            // The node has this CA in its bundle, but another one signed its certificate.
            Err(error) if error.to_string().contains("issued by another CA") => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}
