//! `conclave doctor`: checks everything between this host and the cluster, and says what to do about each problem.
//!
//! | module | purpose |
//! |---|---|
//! | `probe` | asks one node, without a credential and without retries |
//! | `nodes` | evaluates the probes: DNS, connection, TLS, clock, seal and quorum |
//! | `credential` | asks the nodes who the caller is |
//! | `operator` | the checks that need `operate`: versions, members and the nodes' own warnings |
//! | `report` | the findings and their output |

mod credential;
mod nodes;
mod operator;
mod probe;
mod report;

use super::{CliError, connection::Connection, output::Format, progress::Progress};
use clap::Args;
use conclave_client::Settings;
use futures::future::join_all;
use probe::Prober;
use report::{Check, Finding, Report};
use std::time::Duration;

/// A node that hangs must not delay the report for long.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Diagnose problems with the connection, the cluster and your credential
///
/// Checks DNS, TCP, TLS, clocks, seal and quorum at each address, and then your credential, and says what to do about each
/// problem. It changes nothing and needs no permission. With `operate` it also compares the nodes' versions and reports their
/// warnings.
///
/// Exits with 0 if there are at most warnings. Otherwise the first failure decides: 2 for the configuration, 6 for a node, and 4
/// for the credential.
#[derive(Args, Debug)]
pub struct Doctor {
    #[command(flatten)]
    connection: Connection,
}

impl Doctor {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let mut report = Report::default();
        let progress = Progress::start(format, "checking".into());
        if let Err(error) = self.examine(&mut report).await {
            let advice = "Correct this, and run `conclave doctor` again. `conclave context list` shows the stored settings.";
            report.add(Finding::fail(Check::Config, error.to_string(), advice));
        }
        drop(progress);
        report.finish(format)
    }

    /// Fails if the configuration allows no request.
    async fn examine(&self, report: &mut Report) -> Result<(), CliError> {
        let mut resolved = self.connection.resolve()?;
        resolved.settings.timeout = resolved.settings.timeout.min(NODE_TIMEOUT);
        let anonymous = Settings {
            identity: None,
            ..resolved.settings.clone()
        };
        let (urls, prober) = (anonymous.base_urls()?, Prober::new(&anonymous)?);
        let context = resolved.context.as_ref().map(|name| format!("context {name}, "));
        report.add(Finding::ok(
            Check::Config,
            format!(
                "{}{}, CA {}",
                context.unwrap_or_default(),
                report::count(urls.len(), "node"),
                anonymous.authority.display()
            ),
        ));
        let probes = join_all(urls.iter().map(|url| prober.probe(url))).await;
        nodes::check(&probes, report);
        if let Some(client) = credential::check(&resolved, &probes, report).await {
            operator::check(&client, &probes, report).await;
        }
        nodes::conclude_quorum(&probes, report);
        Ok(())
    }
}

/// When the certificate expires, in milliseconds since the Unix epoch, and whether that is soon: within 30 days, and in the last
/// quarter of its lifetime. Short-lived certificates are renewed automatically before then.
fn certificate_expiry(der: &[u8]) -> Option<(u64, bool)> {
    const WARNING_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let validity = certificate.validity();
    let [from_ms, until_ms] = [validity.not_before, validity.not_after].map(|time| {
        u64::try_from(time.timestamp())
            .unwrap_or_default()
            .saturating_mul(1_000)
    });
    let left_ms = until_ms.saturating_sub(crate::connection::now_ms());
    Some((
        until_ms,
        left_ms < WARNING_MS.min(until_ms.saturating_sub(from_ms) / 4),
    ))
}
