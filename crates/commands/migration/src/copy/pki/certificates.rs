//! Copies a mount's revocations and certificates, and then looks for each in Conclave. Expired certificates stay behind.

use super::issuers::{Issuer, route_of};
use crate::{
    copy::{
        engines::{MountPair, Outcome},
        namespace::NamespaceCopy,
        options::Choice,
    },
    report::{Kind, Status},
};
use conclave_client::ClientError;
use conclave_files::certificate::CertificateInfo;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(super) const REVOKED: &str = "certs/revoked";
const STORED: &str = "certs";
const BATCH_CERTIFICATES: usize = 100;
const PAGE_SERIALS: usize = 10_000;
const NAMED_SERIALS_MAX: usize = 3;
/// A certificate that expires within this time may do so before Conclave stores it.
const EXPIRY_MARGIN_S: i64 = 60;

/// A certificate as `cert/SERIAL` returns it, and as `certs/import` takes it.
#[derive(Deserialize, Serialize)]
struct SourceCertificate {
    certificate: String,
    revocation_time: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Serials {
    keys: Vec<String>,
}

/// The copy of one of a mount's two lists of serial numbers.
#[derive(Default)]
struct Transfer {
    /// Those that Conclave lacked, without the expired ones.
    needed: Vec<String>,
    /// Whether Conclave had any before.
    had_others: bool,
    /// Why Conclave rejected one, or the source did not return it.
    reason: Option<String>,
}

impl NamespaceCopy<'_> {
    /// Returns the status in the report, unless the revocations have moved or the operator accepts that they have not.
    ///
    /// A CRL can be older than a revocation, or disabled, so only the list of serial numbers shows that none is missing.
    pub(super) async fn copy_revocations(
        &mut self,
        mount: &MountPair,
        issuers: &[Issuer],
    ) -> Result<Option<Status>, ClientError> {
        let outcome = match self.transfer(mount, REVOKED).await? {
            Ok(mut transfer) => {
                let added = self.import_crls(mount, issuers, &mut transfer).await?;
                let mut outcome = self.compare_transfer(mount, REVOKED, transfer).await?;
                if added > 0 && outcome.status == Status::Unchanged {
                    outcome.status = Status::Updated;
                }
                outcome
            }
            Err(outcome) => outcome,
        };
        let status = self.finish_engine_object(Kind::Revocations, self.engine_label(mount, REVOKED), outcome);
        let has_moved = matches!(
            status,
            Status::Created | Status::Updated | Status::Unchanged | Status::Kept
        );
        Ok((!has_moved).then_some(status))
    }

    /// Each certificate takes a request, so `--keep` skips them all.
    pub(super) async fn copy_certificates(&mut self, mount: &MountPair) -> Result<(), ClientError> {
        let label = self.engine_label(mount, STORED);
        let outcome = match self.run.options.choices.of(&label) {
            Some(Choice::Keep) => Outcome::held(Status::Kept, ""),
            _ => match self.transfer(mount, STORED).await? {
                Ok(transfer) => self.compare_transfer(mount, STORED, transfer).await?,
                Err(outcome) => outcome,
            },
        };
        self.finish_engine_object(Kind::Certificates, label, outcome);
        Ok(())
    }

    /// Sends Conclave the certificates of a list that its own lacks, each with its revocation.
    async fn transfer(
        &self,
        mount: &MountPair,
        route: &str,
    ) -> Result<Result<Transfer, Outcome>, ClientError> {
        let Some(Serials { keys }) = mount.source.listing(&mount.url(route)).await? else {
            let outcome = Outcome::held(Status::Unreadable, "the source token may not list these");
            return Ok(Err(outcome.required_if(self.requires_engine(mount))));
        };
        let existing = serials_in_conclave(mount, route).await?;
        let mut serials: Vec<String> = keys
            .iter()
            .map(|serial| serial.replace('-', ":").to_lowercase())
            .collect();
        serials.retain(|serial| !existing.contains(serial));
        let mut transfer = Transfer {
            had_others: !existing.is_empty(),
            ..Transfer::default()
        };
        self.start_step("copying", &format!("{}/{route}", mount.path), serials.len());
        for batch in serials.chunks(BATCH_CERTIFICATES) {
            self.run.progress.check()?;
            let reads = stream::iter(batch).map(|serial| read_certificate(mount, serial));
            let results: Vec<_> = reads.buffered(self.run.options.concurrency).try_collect().await?;
            let mut certificates = Vec::new();
            for (serial, result) in batch.iter().zip(results) {
                self.run.progress.tick();
                match result {
                    Ok(certificate) if certificate.is_expired() => continue,
                    Ok(certificate) => certificates.push(certificate),
                    Err(reason) => transfer.reason = Some(reason),
                }
                transfer.needed.push(serial.clone());
            }
            if certificates.is_empty() || self.run.options.is_dry_run {
                continue;
            }
            let request = json!({ "certificates": certificates });
            let response: Value = mount
                .destination
                .write(&mount.url("certs/import"), &request)
                .await?
                .read()?;
            if let Some(reason) = response["data"]["rejected"][0]["error"].as_str() {
                transfer.reason = Some(reason.to_owned());
            }
        }
        Ok(Ok(transfer))
    }

    /// Adds the entries of the source's CRLs, which can name certificates that it does not store. Returns how many were new.
    async fn import_crls(
        &self,
        mount: &MountPair,
        issuers: &[Issuer],
        transfer: &mut Transfer,
    ) -> Result<u64, ClientError> {
        let mut added = 0;
        let signers = issuers
            .iter()
            .filter(|issuer| issuer.has_moved && !issuer.key_id.is_empty());
        for issuer in signers.filter(|_| !self.run.options.is_dry_run) {
            let response = mount
                .source
                .get(&mount.url(&format!("{}/crl", route_of(&issuer.id))))
                .await?;
            let response: Value = response.read().unwrap_or_default();
            let Some(crl) = response["data"]["crl"].as_str().filter(|crl| !crl.is_empty()) else {
                continue;
            };
            match mount
                .destination
                .write(&mount.url("crl/import"), &json!({ "crl": crl }))
                .await
            {
                Err(ClientError::Invalid(reason)) => transfer.reason = Some(reason),
                response => added += response?.read::<Value>()?["data"]["added"].as_u64().unwrap_or(0),
            }
        }
        Ok(added)
    }

    async fn compare_transfer(
        &self,
        mount: &MountPair,
        route: &str,
        transfer: Transfer,
    ) -> Result<Outcome, ClientError> {
        let status = match (transfer.needed.is_empty(), transfer.had_others) {
            (true, _) => return Ok(Outcome::held(Status::Unchanged, "")),
            (false, true) => Status::Updated,
            (false, false) => Status::Created,
        };
        let mut missing = Vec::new();
        if !self.run.options.is_dry_run {
            let stored = serials_in_conclave(mount, route).await?;
            missing.extend(
                transfer
                    .needed
                    .iter()
                    .filter(|serial| !stored.contains(*serial))
                    .map(String::as_str),
            );
        }
        if missing.is_empty() {
            return Ok(Outcome::held(status, ""));
        }
        let detail = format!(
            "Conclave lacks {} of {}, such as {}; accept that with --keep",
            missing.len(),
            transfer.needed.len(),
            missing[..missing.len().min(NAMED_SERIALS_MAX)].join(", ")
        );
        Ok(Outcome::held(Status::Differs, detail).with_notes(Vec::from_iter(transfer.reason)))
    }
}

impl SourceCertificate {
    /// Conclave decides about one that cannot be parsed.
    fn is_expired(&self) -> bool {
        let not_after_s = CertificateInfo::from_pem(&self.certificate).map(|info| info.not_after_s);
        not_after_s.is_some_and(|time_s| time_s < Timestamp::now().as_second() + EXPIRY_MARGIN_S)
    }
}

/// The certificate, or why the source does not return it.
async fn read_certificate(
    mount: &MountPair,
    serial: &str,
) -> Result<Result<SourceCertificate, String>, ClientError> {
    match mount
        .source
        .read(&mount.url(&format!("cert/{}", serial.replace(':', "-"))))
        .await
    {
        Ok(certificate) => Ok(certificate.ok_or_else(|| format!("the source does not store {serial}"))),
        Err(ClientError::Denied(reason) | ClientError::Invalid(reason)) => Ok(Err(reason)),
        Err(error) => Err(error),
    }
}

/// Conclave's pages are not sorted by serial number.
async fn serials_in_conclave(mount: &MountPair, route: &str) -> Result<BTreeSet<String>, ClientError> {
    let (mut serials, mut after) = (BTreeSet::new(), mount.exists.then(String::new));
    while let Some(position) = after {
        let path = format!("{}?list=true&limit={PAGE_SERIALS}{position}", mount.url(route));
        let Serials { keys } = mount.destination.read(&path).await?.unwrap_or_default();
        after = keys
            .last()
            .filter(|_| keys.len() == PAGE_SERIALS)
            .map(|serial| format!("&after={serial}"));
        serials.extend(keys);
    }
    Ok(serials)
}
