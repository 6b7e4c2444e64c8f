//! The requests that are compared with Vault's.

use super::pair::{Pair, Work};
use crate::{
    BenchmarkError,
    measure::while_running,
    page::PageRow,
    parts::{
        VALUE_BYTES, secrets,
        steady::{VERSIONS, fill_audit_log},
        workload::fill_through_vault_api,
    },
    peers::{
        Application, DatabaseMount, DatabaseRole, FixedRequest, PkiMount, PkiWorkload, TransitMount,
        TransitWorkload, VaultWorkload, start_postgres,
    },
    report::Section,
};
use conclave_load::Secrets;
use std::slice;

/// The secrets of both clusters, and each one's application.
pub(super) struct KvData {
    secrets: Secrets,
    applications: [Application; 2],
}

/// Gives each secret all its versions in both clusters, and fills Conclave's audit log.
pub(super) async fn fill(pair: &Pair<'_>) -> Result<KvData, BenchmarkError> {
    let secrets = secrets(pair.options.vault_secrets as usize);
    let in_conclave = async {
        let application = fill_through_vault_api(&pair.conclave, &secrets, VERSIONS).await?;
        fill_audit_log(&pair.conclave, &secrets).await?;
        Ok(application)
    };
    let applications = tokio::try_join!(
        while_running(&pair.conclave, in_conclave),
        fill_through_vault_api(&pair.vault, &secrets, VERSIONS),
    )?;
    Ok(KvData {
        secrets,
        applications: applications.into(),
    })
}

pub(super) async fn puts(pair: &Pair<'_>, kv: &KvData) -> Result<Section, BenchmarkError> {
    let work = Work {
        lead_in: pair.options.lead_in(),
        ..Work::new("put by token", PageRow::TokenPut, None)
    };
    compare_application(pair, kv, work, VaultWorkload::Put).await
}

pub(super) async fn gets(pair: &Pair<'_>, kv: &KvData) -> Result<Section, BenchmarkError> {
    let work = Work::new("get by token", PageRow::TokenGet, None);
    compare_application(pair, kv, work, VaultWorkload::Get).await
}

pub(super) async fn logins(pair: &Pair<'_>, kv: &KvData) -> Result<Section, BenchmarkError> {
    let work = Work::new("login by AppRole", PageRow::Login, None);
    compare_application(pair, kv, work, VaultWorkload::Login).await
}

async fn compare_application(
    pair: &Pair<'_>,
    kv: &KvData,
    work: Work,
    workload: VaultWorkload,
) -> Result<Section, BenchmarkError> {
    pair.compare(work, &kv.applications, |application, leader| {
        let clients = 0..pair.options.setup.clients;
        clients
            .map(|_| application.caller(leader, &kv.secrets, workload))
            .collect()
    })
    .await
}

pub(super) async fn transit(pair: &Pair<'_>) -> Result<Section, BenchmarkError> {
    let clients = pair.options.setup.clients;
    let mounts = pair
        .set_up(async |root| TransitMount::create(root, clients, VALUE_BYTES).await)
        .await?;
    let mut section = Section::default();
    for (workload, work) in [
        (
            TransitWorkload::Encrypt,
            Work::new("encrypt", PageRow::Encrypt, Some(3.0)),
        ),
        (
            TransitWorkload::Decrypt,
            Work::new("decrypt", PageRow::Decrypt, Some(3.0)),
        ),
        (
            TransitWorkload::Sign,
            Work::new("ECDSA P-256 sign", PageRow::Sign, Some(1.0)),
        ),
    ] {
        let comparison = pair.compare(work, &mounts, |mount, leader| {
            mount.callers(workload, |_| vec![leader.clone()])
        });
        let Section {
            tables, page_rows, ..
        } = comparison.await?;
        section.tables.extend(tables);
        section.page_rows.extend(page_rows);
    }
    Ok(section)
}

pub(super) async fn pki(pair: &Pair<'_>) -> Result<Section, BenchmarkError> {
    let clients = pair.options.setup.clients;
    let mounts = pair
        .set_up(async |root| PkiMount::create(root, clients).await)
        .await?;
    let work = Work::new("sign a certificate", PageRow::Certificate, Some(3.0));
    pair.compare(work, &mounts, |mount, leader| {
        mount.callers(PkiWorkload::Sign, slice::from_ref(leader), clients as usize)
    })
    .await
}

pub(super) async fn ssh(pair: &Pair<'_>) -> Result<Section, BenchmarkError> {
    let clients = pair.options.setup.clients;
    let requests = pair
        .set_up(async |root| FixedRequest::ssh_signature(root, clients).await)
        .await?;
    let work = Work::new("sign an SSH key", PageRow::SshCertificate, None);
    pair.compare(work, &requests, FixedRequest::callers).await
}

pub(super) async fn identity_tokens(pair: &Pair<'_>) -> Result<Section, BenchmarkError> {
    let clients = pair.options.setup.clients;
    let requests = pair
        .set_up(async |root| FixedRequest::identity_token(root, clients).await)
        .await?;
    let work = Work::new("issue an identity token", PageRow::IdentityToken, Some(1.5));
    pair.compare(work, &requests, FixedRequest::callers).await
}

pub(super) async fn database(pair: &Pair<'_>) -> Result<Section, BenchmarkError> {
    let (clients, server) = (pair.options.setup.clients, start_postgres().await?);
    let mounts = pair
        .set_up(async |root| DatabaseMount::create(root, &server, clients).await)
        .await?;
    let work = Work::new("issue a database user", PageRow::DatabaseUser, Some(1.0));
    pair.compare(work, &mounts, |mount, leader| {
        mount.callers(DatabaseRole::Reader, slice::from_ref(leader), clients as usize)
    })
    .await
}
