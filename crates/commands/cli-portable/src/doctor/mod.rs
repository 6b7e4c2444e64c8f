//! `conclave doctor`: checks everything between this host and the cluster, and says what to do about each problem.
//!
//! | module | purpose |
//! |---|---|
//! | `probe` | asks one node, without a credential and without retries |
//! | `nodes` | evaluates the probes: DNS, connection, TLS, clock, seal and quorum |
//! | `credential` | asks the nodes who the caller is |
//! | `operator` | the checks that need `operate`: versions, members and the nodes' own warnings |
//! | `mounts` | whether another mount has the default mount's path |
//! | `facts` | what those checks learned, for the next seven |
//! | `audit_devices` | whether the audit devices keep up |
//! | `engine_keys` | whether transit keys are backed up and far from their limits |
//! | `certificates` | whether issuers, revocation lists or certificates need attention |
//! | `external_effects` | whether database and AWS mounts are paused, late with their work, or have accounts without a lease |
//! | `logins` | LDAP and AWS auth methods, and the keys and issuers of identity tokens |
//! | `wide_rules` | whether teams and applications have wider rules than shown; it shares the session of `logins` |
//! | `import_blocks` | the logins and keys that an import has blocked; it shares that session too |
//! | `public_address` | whether the public address leads to this cluster |
//! | `recovery` | tries the seal slots, the unseal keys and the newest backup |
//! | `checklist` | evaluates the production checklist |
//! | `report` | the findings and their output |

mod audit_devices;
mod certificates;
mod checklist;
mod credential;
mod engine_keys;
mod external_effects;
mod facts;
mod import_blocks;
mod logins;
mod mounts;
mod nodes;
mod operator;
mod probe;
mod public_address;
mod recovery;
mod report;
mod wide_rules;

use super::{
    CliError,
    connection::{ClusterSettings, Connection},
    output::Format,
    progress::Progress,
};
use clap::Args;
use conclave_types::plural::counted;
use facts::{ClusterFacts, FULL_LOG_TIMEOUT_S};
use futures::future::join_all;
use probe::Prober;
use report::{Check, Finding, Report};
use std::{path::PathBuf, time::Duration};

/// A node that hangs must not delay the report for long.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Diagnose problems with the connection, the cluster and your credential
///
/// Checks DNS, TCP, TLS, clocks, seal and quorum at each address, and then your credential, and says what to do about each
/// problem. It changes nothing and needs no permission. With `operate` it also compares the nodes' versions, reports their
/// warnings, checks LDAP and AWS logins and identity tokens, and warns about what the production checklist lacks.
///
/// Exits with 0 if there are at most warnings. Otherwise the first failure decides: 2 for the configuration, 4 for the
/// credential, and 6 for anything else.
#[derive(Args, Debug)]
pub struct Doctor {
    /// Fail if the production checklist is incomplete or another check warns, and list what only a person can check. Requires
    /// `operate`, and every member in the addresses
    #[arg(long)]
    production: bool,
    /// Prove that every member opens a seal slot, that the entered recovery or unseal keys are the current ones, and that the
    /// newest scheduled backup exists and opens with each slot. Requires `operate`
    #[arg(long)]
    recovery: bool,
    /// Read recovery or unseal keys from this file, one per line ("-" is standard input). Default: a hidden prompt on a terminal
    #[arg(long, value_name = "FILE", requires = "recovery")]
    unseal_keys: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

impl Doctor {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let mut report = Report::default();
        let progress = Progress::start(format, "checking".into());
        let facts = self.examine(&mut report).await.unwrap_or_else(|error| {
            let advice = "Correct this, and run `conclave doctor` again. `conclave context list` shows the stored settings.";
            report.add(Finding::fail(Check::Config, error.to_string(), advice));
            None
        });
        audit_devices::check(facts.as_ref(), &mut report).await;
        certificates::check(facts.as_ref(), &mut report).await;
        if let Some(facts) = &facts {
            engine_keys::check(facts, &mut report).await;
            external_effects::check(facts, &mut report).await;
            let connection = match facts.is_audit_log_full() {
                true => self.connection.with_timeout_of_at_most(FULL_LOG_TIMEOUT_S),
                false => self.connection.clone(),
            };
            Box::pin(public_address::check(facts, &connection, format, &mut report)).await;
            Box::pin(logins::check(facts, &connection, format, &mut report)).await;
        }
        drop(progress);
        if let Some(mut facts) = facts {
            if self.recovery {
                facts.seal = recovery::check(&facts, self.unseal_keys.as_deref(), format, &mut report)
                    .await
                    .or(facts.seal);
            } else if self.production {
                // The members' own last tests can be an hour old.
                let node = facts.unsealed().find(|node| !node.status.quorum_lost);
                if let Some(node) = node {
                    match recovery::test_slots(node, format).await {
                        Ok(seal) => facts.seal = Some(seal),
                        Err(error) => report.add(Finding::warn(
                            Check::Seal,
                            format!("the seal slots could not be tested: {error}"),
                            "Run `conclave seal test`.",
                        )),
                    }
                }
            }
            operator::check_seal(facts.seal.as_ref(), &mut report);
            let _progress = Progress::start(format, "checking the production checklist".into());
            checklist::check(&facts, self.production, &mut report).await;
        }
        for (is_required, check) in [
            (self.recovery, Check::Recovery),
            (self.production, Check::Checklist),
        ] {
            if is_required {
                report.require(check);
            }
        }
        report.finish(format)
    }

    /// Returns what the nodes reported to an operator. Fails if the configuration allows no request.
    async fn examine(&self, report: &mut Report) -> Result<Option<ClusterFacts>, CliError> {
        let mut connection = self.connection.resolve()?;
        connection.settings.timeout = connection.settings.timeout.min(NODE_TIMEOUT);
        let anonymous = ClusterSettings {
            identity: None,
            ..connection.settings.clone()
        };
        let (urls, prober) = (anonymous.base_urls()?, Prober::new(&anonymous)?);
        let proxy = urls.iter().find_map(|url| prober.connector.proxy(url));
        let context = connection
            .context
            .as_ref()
            .map(|name| format!("context {name}, "));
        report.add(Finding::ok(
            Check::Config,
            format!(
                "{}{}, {}{}",
                context.unwrap_or_default(),
                counted(urls.len(), "node"),
                anonymous.trust,
                proxy
                    .map(|proxy| format!(", through {proxy}"))
                    .unwrap_or_default()
            ),
        ));
        let probes = join_all(urls.iter().map(|url| prober.probe(url))).await;
        if urls.iter().all(|url| prober.connector.proxy(url).is_some()) {
            report.add(Finding::skip(Check::Dns, "the proxy resolves the names"));
        }
        nodes::check(&probes, report);
        let facts = match credential::check(&connection, &probes, report).await {
            Some(client) => operator::check(&client, &probes, report).await,
            None => None,
        };
        if let Some(position) = probes.iter().position(|probe| probe.is_ready())
            && let Ok(client) = connection.client()
        {
            mounts::check(
                &client.at(position),
                connection.namespace.as_deref(),
                facts.is_some(),
                report,
            )
            .await;
        }
        nodes::check_time(&probes, facts.as_ref(), report).await;
        nodes::conclude_quorum(&probes, report);
        Ok(facts)
    }
}
