//! The identifiers that differ in Conclave, with the effect on a Terraform state that has the source's.

use super::Report;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct ChangedIdentifier {
    path: String,
    identifier: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    conclave: Option<String>,
    reason: String,
    next_apply: String,
}

static HEADINGS: [&str; 4] = ["Object", "Identifier", "Reason", "Terraform's next apply"];

impl Report {
    pub(crate) fn has_changed_identifier(&self, identifier: &str) -> bool {
        self.changed_identifiers
            .iter()
            .any(|row| row.identifier == identifier)
    }

    /// Lists an identifier that is not kept. `values` are the source's and Conclave's, if both are known.
    pub(crate) fn changed_identifier(
        &mut self,
        path: String,
        identifier: &'static str,
        values: Option<(&str, &str)>,
        reason: &str,
        next_apply: &str,
    ) {
        self.changed_identifiers.push(ChangedIdentifier {
            path,
            identifier,
            source: values.map(|(source, _)| source.to_owned()),
            conclave: values.map(|(_, conclave)| conclave.to_owned()),
            reason: reason.to_owned(),
            next_apply: next_apply.to_owned(),
        });
    }
}

/// The last column is only for those who use Terraform.
pub(super) fn headings(report: &Report) -> &'static [&'static str] {
    match report.has_terraform_state {
        true => &HEADINGS,
        false => &HEADINGS[..3],
    }
}

pub(super) fn rows(report: &Report) -> Vec<Vec<String>> {
    let rows = report.changed_identifiers.iter().map(|row| {
        let identifier = match (&row.source, &row.conclave) {
            (Some(source), Some(conclave)) => format!("{} {source}, now {conclave}", row.identifier),
            _ => row.identifier.to_owned(),
        };
        let mut cells = vec![
            row.path.clone(),
            identifier,
            row.reason.clone(),
            row.next_apply.clone(),
        ];
        cells.truncate(headings(report).len());
        cells
    });
    rows.collect()
}
