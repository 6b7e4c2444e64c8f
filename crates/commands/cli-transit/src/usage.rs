//! `conclave transit usage`, and what is shown before a change retires versions.

use crate::target::{Key, KeyArgs};
use clap::{Args, value_parser};
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultResponse};
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, table},
};
use serde::Deserialize;
use serde_json::Value;

/// How many callers are named before a question.
const CALLERS_SHOWN_MAX: usize = 20;

/// Show who last used each version of a key
///
/// A version is `unknown` if no use is recorded, but some may be missing. A token needs `read` on keys/KEY/usage.
#[derive(Args, Debug)]
pub(crate) struct Usage {
    /// Show only this version, with more of its callers
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    key_version: Option<u32>,
    #[command(flatten)]
    key: KeyArgs,
}

/// The warnings that the user has seen about a change.
#[derive(Default)]
pub(crate) struct Retirement(Vec<String>);

#[derive(Deserialize)]
struct UsageReport {
    notices: Vec<String>,
    /// Newest first.
    versions: Vec<VersionUsage>,
}

#[derive(Deserialize)]
struct VersionUsage {
    version: u32,
    state: String,
    encryptions: Option<u64>,
    encryptions_complete: bool,
    backed_up: bool,
    callers: Vec<LastUse>,
    callers_complete: bool,
}

#[derive(Deserialize)]
struct LastUse {
    caller: String,
    operation: String,
    address: Option<String>,
    time: String,
}

impl Usage {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let show = async |key: &Key<'_>| {
            let mut request = usage_request(key);
            if let Some(version) = self.key_version {
                request = request.query("version", &version.to_string());
            }
            let json: Value = key.session.find(request).await?.ok_or_else(|| key.missing())?;
            let report = UsageReport::deserialize(&json);
            let report =
                report.map_err(|error| CliError::Other(format!("cannot parse the usage: {error}")))?;
            format.print(&json, || report.to_text())
        };
        self.key.run(format, show).await
    }
}

fn usage_request(key: &Key<'_>) -> VaultRequest {
    VaultRequest::read(&key.action_route("usage"))
}

impl UsageReport {
    fn to_text(&self) -> String {
        let headings = [
            "VERSION",
            "STATE",
            "ENCRYPTIONS",
            "BACKUP",
            "LAST USE",
            "OPERATION",
            "CALLER",
            "ADDRESS",
        ];
        let rows: Vec<_> = self.versions.iter().flat_map(VersionUsage::rows).collect();
        let notices = self
            .notices
            .iter()
            .map(|notice| format!("\n{}", one_line(notice)));
        table(headings, &rows) + &notices.collect::<String>()
    }

    /// A sentence for each recent caller of the versions below one.
    fn callers_below(&self, version: u32) -> Vec<String> {
        let versions = self
            .versions
            .iter()
            .filter(|usage| usage.version < version && usage.state == "in_use");
        let callers = versions.flat_map(|usage| {
            usage.callers.iter().map(|last_use| {
                let LastUse { operation, time, .. } = last_use;
                let (caller, version) = (one_line(&last_use.caller), usage.version);
                format!("{caller} last used version {version} to {operation} at {time}")
            })
        });
        callers.collect()
    }
}

impl VersionUsage {
    /// One row for each caller. The first also describes the version.
    fn rows(&self) -> Vec<[String; 8]> {
        let mut rows = vec![<[String; 8]>::default(); self.callers.len().max(1)];
        rows[0][0] = self.version.to_string();
        rows[0][1] = self.state.replace('_', " ");
        rows[0][2] = match self.encryptions {
            Some(count) if self.encryptions_complete => count.to_string(),
            Some(count) => format!("{count} or more"),
            None => "-".to_owned(),
        };
        rows[0][3] = if self.backed_up { "yes" } else { "no" }.to_owned();
        for (row, last_use) in rows.iter_mut().zip(&self.callers) {
            let address = last_use.address.as_deref().unwrap_or_default();
            let cells = [&*last_use.time, &*last_use.operation, &*last_use.caller, address];
            row[4..].clone_from_slice(&cells.map(one_line));
        }
        if !self.callers_complete {
            let mut row = <[String; 8]>::default();
            row[6] = "and others".to_owned();
            rows.push(row);
        }
        rows
    }
}

impl Retirement {
    /// Prints the cluster's warnings about a change, and the callers of the versions that it retires.
    pub(crate) async fn show(
        key: &Key<'_>,
        warnings: Vec<String>,
        below_version: u32,
    ) -> Result<Self, CliError> {
        if warnings.is_empty() {
            return Ok(Self::default());
        }
        let report = key.session.look_up::<UsageReport>(usage_request(key)).await?;
        Ok(Self::print(key, warnings, &report, below_version))
    }

    /// Like [`Self::show`], for a change that retires every version.
    ///
    /// # Errors
    /// `NotFound`: the key does not exist.
    pub(crate) async fn show_all(key: &Key<'_>) -> Result<Self, CliError> {
        let report = key.session.look_up::<UsageReport>(usage_request(key)).await?;
        let warnings = match &report {
            Lookup::Missing => return Err(key.missing()),
            Lookup::Denied => vec!["it is unknown whether the key is in use".to_owned()],
            Lookup::Found(report) => {
                let count = |state: &str| {
                    report
                        .versions
                        .iter()
                        .filter(|usage| usage.state == state)
                        .count()
                };
                let (used, total) = (count("in_use"), report.versions.len());
                let unknown = total - used - count("unused");
                let warnings = [
                    (used > 0).then(|| format!("the key is in use ({used} of {total} versions)")),
                    (unknown > 0).then(|| {
                        format!("the key may be in use: its uses are unknown ({unknown} of {total} versions)")
                    }),
                ];
                warnings.into_iter().flatten().collect()
            }
        };
        Ok(Self::print(key, warnings, &report, u32::MAX))
    }

    fn print(key: &Key<'_>, warnings: Vec<String>, report: &Lookup<UsageReport>, below_version: u32) -> Self {
        let mut callers = match report {
            Lookup::Found(report) => report.callers_below(below_version),
            Lookup::Missing => Vec::new(),
            Lookup::Denied => {
                let route = key.action_route("usage");
                vec![format!(
                    "the callers are unknown, because the token may not read {route}"
                )]
            }
        };
        if callers.len() > CALLERS_SHOWN_MAX {
            callers.truncate(CALLERS_SHOWN_MAX);
            callers.push(format!("{} lists more callers", key.command("usage", "")));
        }
        for line in warnings.iter().chain(&callers) {
            key.session.warn(line);
        }
        Self(warnings)
    }

    /// What the user must confirm, if anything.
    pub(crate) fn consequence(&self) -> Option<&'static str> {
        (!self.0.is_empty()).then_some("Requests that still need the retired versions will fail.")
    }

    /// Sends the change, and prints the warnings that are new.
    pub(crate) async fn apply(
        &self,
        key: &Key<'_>,
        request: VaultRequest,
    ) -> Result<VaultResponse, CliError> {
        let response = key.session.send_quietly(request).await?;
        for warning in response
            .warnings()
            .iter()
            .filter(|warning| !self.0.contains(warning))
        {
            key.session.warn(warning);
        }
        Ok(response)
    }
}
