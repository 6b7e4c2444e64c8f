//! The findings of `conclave doctor`, their output and the exit code.

use crate::{
    CliError,
    output::{Format, Tone, write_labeled, write_line},
};
use conclave_client::ClientError;
use conclave_types::plural::counted;
use serde_json::json;

const RESULT_WIDTH: usize = 6;
const CHECK_WIDTH: usize = 12;

/// What is checked, in the order of the output. A failure often explains those after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Check {
    Config,
    Dns,
    Connection,
    Tls,
    Clock,
    Seal,
    Quorum,
    Credential,
    Versions,
    Nodes,
    Backups,
    Mounts,
    Keys,
    Issuers,
    Effects,
    Logins,
    Identity,
    Access,
    Audit,
    Recovery,
    Checklist,
}

const CHECKS: [(Check, &str); 21] = [
    (Check::Config, "config"),
    (Check::Dns, "dns"),
    (Check::Connection, "connection"),
    (Check::Tls, "tls"),
    (Check::Clock, "clock"),
    (Check::Seal, "seal"),
    (Check::Quorum, "quorum"),
    (Check::Credential, "credential"),
    (Check::Versions, "versions"),
    (Check::Nodes, "nodes"),
    (Check::Backups, "backups"),
    (Check::Mounts, "mounts"),
    (Check::Keys, "keys"),
    (Check::Issuers, "issuers"),
    (Check::Effects, "effects"),
    (Check::Logins, "logins"),
    (Check::Identity, "identity"),
    (Check::Access, "access"),
    (Check::Audit, "audit"),
    (Check::Recovery, "recovery"),
    (Check::Checklist, "checklist"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Passed,
    Skipped,
    /// Only a person can check it.
    Manual,
    Warning,
    Failed,
}

/// The result of a check, for one node or for all.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    check: Check,
    outcome: Outcome,
    /// The part of a check that has several.
    item: Option<&'static str>,
    address: Option<String>,
    message: String,
    advice: Option<String>,
}

/// All findings.
#[derive(Default)]
pub(super) struct Report(Vec<Finding>);

impl Finding {
    pub(super) fn ok(check: Check, message: impl Into<String>) -> Self {
        Self::new(check, Outcome::Passed, message.into(), None)
    }

    pub(super) fn skip(check: Check, reason: &str) -> Self {
        Self::new(check, Outcome::Skipped, reason.to_owned(), None)
    }

    pub(super) fn manual(check: Check, message: impl Into<String>) -> Self {
        Self::new(check, Outcome::Manual, message.into(), None)
    }

    pub(super) fn warn(check: Check, message: impl Into<String>, advice: &str) -> Self {
        Self::new(check, Outcome::Warning, message.into(), Some(advice))
    }

    pub(super) fn fail(check: Check, message: impl Into<String>, advice: &str) -> Self {
        Self::new(check, Outcome::Failed, message.into(), Some(advice))
    }

    fn new(check: Check, outcome: Outcome, message: String, advice: Option<&str>) -> Self {
        Self {
            check,
            outcome,
            item: None,
            address: None,
            message,
            advice: advice.map(str::to_owned),
        }
    }

    /// Names the node that the finding is about.
    pub(super) fn at(mut self, address: &str) -> Self {
        self.address = Some(address.to_owned());
        self
    }

    /// Names the part of the check that the finding is about.
    pub(super) fn about(mut self, item: &'static str) -> Self {
        self.item = Some(item);
        self
    }

    pub(super) fn check(&self) -> Check {
        self.check
    }

    /// `shows_advice` is false if the next finding has the same advice.
    fn print(&self, name: &str, shows_advice: bool, format: Format) -> Result<(), CliError> {
        let (result, tone) = match self.outcome {
            Outcome::Passed => ("ok", Some(Tone::Success)),
            Outcome::Skipped => ("skip", None),
            Outcome::Manual => ("manual", None),
            Outcome::Warning => ("warn", Some(Tone::Warning)),
            Outcome::Failed => ("fail", Some(Tone::Failure)),
        };
        if format == Format::Json {
            let line = json!({
                "check": name, "result": result, "address": self.address, "message": self.message, "advice": self.advice,
                "item": self.item,
            });
            return format.print(&line, String::new);
        }
        let address = self.address.as_ref().map(|address| format!("{address}: "));
        let item = self.item.map(|item| format!("{item}: "));
        let label = format!("{result:RESULT_WIDTH$}");
        // "manual" fills its column.
        let gap = if result.len() < RESULT_WIDTH { "" } else { " " };
        let name = format!("{gap}{name}");
        let text = format!(
            "{name:CHECK_WIDTH$}{}{}{}",
            item.unwrap_or_default(),
            address.unwrap_or_default(),
            self.message
        );
        match tone {
            Some(tone) => write_labeled(tone, &label, &text)?,
            None => write_line(&format!("{label}{text}"))?,
        }
        match &self.advice {
            Some(advice) if shows_advice => {
                write_line(&format!("{:RESULT_WIDTH$}{:CHECK_WIDTH$}{advice}", "", ""))
            }
            _ => Ok(()),
        }
    }
}

impl Report {
    pub(super) fn add(&mut self, finding: Finding) {
        self.0.push(finding);
    }

    /// Removes a finding about one node that a later check has explained.
    pub(super) fn withdraw(&mut self, address: &str, message: &str) {
        self.0
            .retain(|finding| finding.address.as_deref() != Some(address) || finding.message != message);
    }

    /// Removes the finding that a check has passed.
    pub(super) fn withdraw_summary(&mut self, check: Check) {
        self.0
            .retain(|finding| finding.check != check || finding.outcome != Outcome::Passed);
    }

    /// Adds the summary of a check, unless the check already has a finding.
    pub(super) fn conclude(&mut self, summary: Finding) {
        if !self.0.iter().any(|finding| finding.check == summary.check) {
            self.add(summary);
        }
    }

    /// Makes a check fail unless it ran. Otherwise a missing permission would pass for success.
    pub(super) fn require(&mut self, check: Check) {
        let advice =
            "It needs the `operate` permission, a token without a use limit, and a node that responds.";
        self.conclude(Finding::fail(check, "could not be checked", advice));
    }

    /// The names of the checks that have a warning.
    pub(super) fn checks_with_warnings(&self) -> Vec<&'static str> {
        let has_warning = |check: Check| {
            self.0
                .iter()
                .any(|finding| finding.check == check && finding.outcome == Outcome::Warning)
        };
        let checks = CHECKS.into_iter().filter(|(check, _)| has_warning(*check));
        checks.map(|(_, name)| name).collect()
    }

    /// Prints every check, and returns an error if one failed.
    pub(super) fn finish(mut self, format: Format) -> Result<(), CliError> {
        let mut failed_checks = Vec::new();
        for (check, name) in CHECKS {
            // The recovery test runs only on request, and most clusters have no audit device, transit key, CA, database or directory.
            if !matches!(
                check,
                Check::Recovery
                    | Check::Audit
                    | Check::Mounts
                    | Check::Access
                    | Check::Keys
                    | Check::Issuers
                    | Check::Effects
                    | Check::Logins
                    | Check::Identity
            ) {
                self.conclude(Finding::skip(check, "could not be checked"));
            }
            let findings: Vec<_> = self.0.iter().filter(|finding| finding.check == check).collect();
            for (position, finding) in findings.iter().enumerate() {
                let next = findings.get(position + 1);
                finding.print(
                    name,
                    next.is_none_or(|next| next.advice != finding.advice),
                    format,
                )?;
            }
            if findings.iter().any(|finding| finding.outcome == Outcome::Failed) {
                failed_checks.push((check, name));
            }
        }
        let names: Vec<&str> = failed_checks.iter().map(|(_, name)| *name).collect();
        let message = format!("{} failed: {}", counted(names.len(), "check"), names.join(", "));
        match failed_checks.first() {
            None => Ok(()),
            Some((Check::Config, _)) => Err(CliError::Usage(message)),
            Some((Check::Credential, _)) => Err(ClientError::Denied(message).into()),
            Some((Check::Recovery | Check::Checklist, _)) => Err(CliError::CheckFailed(message)),
            Some(_) => Err(ClientError::Unavailable(message).into()),
        }
    }

    /// Each finding of a check in one line.
    #[cfg(test)]
    pub(super) fn lines(&self, check: Check) -> Vec<String> {
        let findings = self.0.iter().filter(|finding| finding.check == check);
        findings
            .map(|finding| format!("{:?}: {}", finding.outcome, finding.message))
            .collect()
    }
}
