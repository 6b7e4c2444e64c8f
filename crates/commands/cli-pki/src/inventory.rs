//! `inventory`, for both engines, and `conclave pki show`.

use crate::{
    Engine, ISSUER, Mount, MountArgs, ROLE,
    certificate::{Certificate, format_time_s},
    setup::parse_ttl_s,
};
use clap::Args;
use conclave_cli_admin::text::details;
use conclave_cli_connection::vault::{Lookup, VaultRequest, path_segment};
use conclave_cli_io::{
    CliError,
    output::{Columns, Format, cells, one_line},
};
use conclave_client::ClientError;
use conclave_proto::certificates::{InventoryEntry, InventoryPage, RevocationStatus};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The most that a node returns.
const PAGE_ENTRIES: usize = 1_000;
const SHOWN_NAMES_MAX: usize = 3;
const HEADINGS: [&str; 6] = ["EXPIRES", "STATE", "NAMES", "ROLE", "REQUESTER", "SERIAL"];

/// List the certificates that a mount has issued, the earliest expiry first
///
/// With --json, each certificate is one line. A token needs `read` on inventory.
#[derive(Args, Debug)]
pub struct Inventory {
    /// Only those with this name or principal. `*` matches anything
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Only those of this role
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Only those of the issuer with this name or ID
    #[arg(long, value_name = "ISSUER")]
    issuer: Option<String>,
    /// Only those that this identity, or a token that it created, requested: user:NAME, role:NAME, entity:ID, key:ID or a token's
    /// accessor
    #[arg(long, value_name = "IDENTITY")]
    requester: Option<String>,
    /// Only those in this state. Default: valid and revoked ones that have not expired
    #[arg(long, value_name = "STATE", value_parser = ["valid", "revoked", "expired", "all"])]
    state: Option<String>,
    /// Only those that expire within this time
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
    expires_within: Option<u64>,
    /// Only those that their requester has not renewed
    #[arg(long)]
    without_successor: bool,
    /// Stop after this many. Default: all
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    #[command(flatten)]
    mount: MountArgs,
}

/// Show a certificate of a PKI mount, and whether it is revoked
///
/// Its role and requester are shown if the token has `read` on inventory.
#[derive(Args, Debug)]
pub struct Show {
    /// Its serial number, in hexadecimal
    serial: String,
    /// Print only the certificate, in PEM
    #[arg(long)]
    pem: bool,
    #[command(flatten)]
    mount: MountArgs,
}

impl Inventory {
    pub async fn run(&self, engine: Engine, format: Format) -> Result<(), CliError> {
        let (selection, role) = (self.mount.select(engine), self.role.as_deref());
        if role.is_some_and(|role| role.contains('/')) {
            let list = async |mount: &Mount<'_>, role: Option<&str>| self.list(mount, role, format).await;
            return selection.run_with_option(ROLE, role, format, list).await;
        }
        let list = async |mount: &Mount<'_>, _: Option<&str>| self.list(mount, role, format).await;
        selection
            .run_with_option(ISSUER, self.issuer.as_deref(), format, list)
            .await
    }

    /// A page can be empty before the end.
    async fn list(&self, mount: &Mount<'_>, role: Option<&str>, format: Format) -> Result<(), CliError> {
        let limit = self.limit.map_or(usize::MAX, |limit| limit as usize);
        let (mut cursor, mut count) = (None, 0_usize);
        let (mut columns, mut warnings) = (Columns::default(), BTreeSet::new());
        loop {
            let request = self.request(mount, role, cursor, (limit - count).min(PAGE_ENTRIES))?;
            let response = mount.session.send_quietly(request).await?;
            let page: InventoryPage = response.data()?;
            if self.issuer.is_some() && response.data::<Value>()?["issuer_id"].is_null() {
                return Err(CliError::Invalid(
                    "this node cannot filter by issuer; upgrade it".to_owned(),
                ));
            }
            let lines = match format {
                Format::Json => page
                    .certificates
                    .iter()
                    .map(|entry| json!(entry).to_string())
                    .collect(),
                Format::Text => table_lines(&mut columns, &page.certificates, count == 0),
            };
            if !lines.is_empty() && !format.write_line(&lines.join("\n"))? {
                return Ok(());
            }
            warnings.extend(response.warnings());
            (cursor, count) = (page.next_cursor, count + page.certificates.len());
            if cursor.is_none() || count >= limit {
                break;
            }
        }
        warnings.iter().for_each(|warning| format.warn(warning));
        if let Some(name) = self
            .requester
            .as_ref()
            .filter(|name| count == 0 && !name.contains(':'))
        {
            format.warn(&format!(
                "--requester took {name} for a token's accessor; name a person as user:NAME or entity:ID"
            ));
        }
        match cursor {
            Some(_) => format.warn("more certificates may match; raise --limit to see them"),
            None if count == 0 && format == Format::Text => format.print_stderr("No certificate matches."),
            None => {}
        }
        Ok(())
    }

    fn request(
        &self,
        mount: &Mount<'_>,
        role: Option<&str>,
        cursor: Option<String>,
        limit: usize,
    ) -> Result<VaultRequest, CliError> {
        let mut request = VaultRequest::read(&mount.route("inventory"));
        if let Some(issuer) = &self.issuer {
            request = request.query(
                "issuer_ref",
                path_segment("issuer", mount.own_name(ISSUER, issuer)?)?,
            );
        }
        for (name, value) in [
            ("name", self.name.clone()),
            ("role", role.map(str::to_owned)),
            ("requester", self.requester.clone()),
            ("state", self.state.clone()),
            (
                "expires_before",
                self.expires_within.map(|time_s| format!("{time_s}s")),
            ),
            (
                "without_successor",
                self.without_successor.then(|| "true".to_owned()),
            ),
            ("cursor", cursor),
            ("limit", Some(limit.to_string())),
        ] {
            match value.as_deref() {
                // A node takes that for no filter, so an unset variable would select every certificate.
                Some("") => return Err(CliError::Usage(format!("--{name} is empty"))),
                Some(value) => request = request.query(name, value),
                None => {}
            }
        }
        Ok(request)
    }
}

impl Show {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let show = async |mount: &Mount<'_>| self.show(mount, format).await;
        self.mount.select(Engine::Pki).run(format, show).await
    }

    async fn show(&self, mount: &Mount<'_>, format: Format) -> Result<(), CliError> {
        let path = mount.route(&format!("cert/{}", path_segment("serial number", &self.serial)?));
        let view: Option<Value> = mount.session.read(&path).await?;
        let missing = || ClientError::NotFound(format!("{mount} stores no certificate {}", self.serial));
        let view = view.ok_or_else(missing)?;
        let certificate = Certificate::from_pem(view["certificate"].as_str().unwrap_or_default())?;
        if self.pem {
            let result = json!({"certificate": certificate.pem});
            return format.print(&result, || certificate.pem.trim_end().to_owned());
        }
        let revocation_time = view["revocation_time"]
            .as_i64()
            .filter(|time_s| *time_s > 0)
            .or(view["issuer_revocation_time"].as_i64())
            .map(format_time_s);
        let state = match revocation_time {
            Some(_) => "revoked",
            None if certificate.is_expired() => "expired",
            None => "valid",
        };
        let request = VaultRequest::read(&mount.route("revocation-status"));
        if let Lookup::Found(RevocationStatus {
            may_be_missing: true, ..
        }) = mount.session.look_up(request).await?
        {
            let command = mount.command("revocation status");
            format.warn(&format!(
                "revocations may be missing after a restore; see `{command}`"
            ));
        }
        let entry = find_entry(mount, &certificate).await?.unwrap_or_default();
        let mut result = json!(certificate);
        for (name, value) in [
            ("state", json!(state)),
            ("revocation_time", json!(revocation_time)),
            ("role", json!(entry.role)),
            ("requester", json!(entry.requester)),
            ("credential", json!(entry.credential)),
            ("certificate", json!(certificate.pem)),
        ] {
            result[name] = value;
        }
        let names: Vec<String> = certificate.names.iter().map(|name| one_line(name)).collect();
        let rows = [
            ("Serial number", certificate.serial_number),
            ("State", state.to_owned()),
            ("Revoked", revocation_time.unwrap_or_default()),
            ("Subject", one_line(&certificate.subject)),
            ("Names", names.join("\n")),
            ("CA", if certificate.is_ca { "yes" } else { "no" }.to_owned()),
            ("Issuer", one_line(&certificate.issuer)),
            ("Valid from", certificate.not_before),
            ("Valid until", certificate.not_after),
            ("Role", one_line(&entry.role.unwrap_or_default())),
            ("Requester", one_line(&entry.requester.unwrap_or_default())),
            ("Credential", one_line(&entry.credential.unwrap_or_default())),
        ];
        format.print(&result, || details(&rows))
    }
}

/// The inventory has no filter for a serial number, but it is ordered by expiry. `None` if the token may not read it.
async fn find_entry(
    mount: &Mount<'_>,
    certificate: &Certificate,
) -> Result<Option<InventoryEntry>, CliError> {
    let mut cursor = Some(String::new()).filter(|_| !certificate.not_after.starts_with("9999"));
    while let Some(position) = cursor {
        let request = VaultRequest::read(&mount.route("inventory"))
            .query("state", "all")
            .query("expires_after", &format_time_s(certificate.not_after_s - 1))
            .query("expires_before", &format_time_s(certificate.not_after_s + 1))
            .query("limit", &PAGE_ENTRIES.to_string())
            .query("cursor", &position);
        let Lookup::Found(page) = mount.session.look_up::<InventoryPage>(request).await? else {
            break;
        };
        let mut entries = page.certificates.into_iter();
        if let Some(entry) = entries.find(|entry| entry.serial_number == certificate.serial_number) {
            return Ok(Some(entry));
        }
        cursor = page.next_cursor;
    }
    Ok(None)
}

fn table_lines(columns: &mut Columns<6>, entries: &[InventoryEntry], has_heading: bool) -> Vec<String> {
    let rows: Vec<[String; 6]> = entries.iter().map(row).collect();
    // The first pass finds the widths.
    for row in &rows {
        columns.line(cells(row));
    }
    let heading = (has_heading && !rows.is_empty()).then_some(HEADINGS);
    let rows = heading.into_iter().chain(rows.iter().map(cells));
    rows.map(|row| columns.line(row)).collect()
}

fn row(entry: &InventoryEntry) -> [String; 6] {
    let shown = &entry.names[..entry.names.len().min(SHOWN_NAMES_MAX)];
    let names = match entry.name_count.saturating_sub(shown.len() as u64) {
        _ if shown.is_empty() => entry.subject.clone(),
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    };
    let cell = |text: Option<&str>| one_line(text.filter(|text| !text.is_empty()).unwrap_or("-"));
    [
        entry.not_after.clone().unwrap_or_else(|| "never".to_owned()),
        entry.state.clone(),
        cell(Some(names.as_str())),
        cell(entry.role.as_deref()),
        cell(entry.requester.as_deref()),
        entry.serial_number.clone(),
    ]
}
