//! Serves the KRL, without a token.
//!
//! sshd rejects every key if it cannot read its KRL, and accepts every certificate that the KRL omits. So a response is either
//! a complete list or an error, after which a host keeps its copy. A KRL has no signature, so only TLS listeners serve it.

use super::{LIST_NAME, MAY_BE_MISSING, list_spec, mount_tag};
use crate::{
    format::{certificate::Serial, krl::Krl},
    issuers::KnownCa,
};
use conclave_api::{ApiResponse, AppState};
use conclave_certificates::{CertificateStore, ListDraft, ListRequest, Revocation, SignedList};
use conclave_cluster::model::Action::Info;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::{call::PublicCall, errors::VaultError, routes::RouteSpec};
use conclave_vault_policy::Operation::Read;
use futures::FutureExt;
use std::{collections::BTreeMap, sync::Arc};
use tokio::task::spawn_blocking;

pub(super) fn route() -> (&'static str, RouteSpec) {
    let route = RouteSpec::new("The key revocation list, for sshd's RevokedKeys and ssh's RevokedHostKeys.");
    ("/ssh/krl", route.read(Info, read).public_for(&[Read]))
}

async fn read(call: PublicCall) -> Result<ApiResponse, VaultError> {
    let (app, mount) = (call.app.clone(), call.address.mounted.clone());
    let store = CertificateStore::new(&app, &mount);
    let list = list_spec(&app, &mount).await?.ok_or(VaultError::Nothing)?;
    // A shorter list would also overwrite the hosts' copies, from which the operator can restore the rest.
    if store.snapshot().await?.revocation_status(&[list])?.may_be_missing {
        return Err(VaultError::Unfinished(MAY_BE_MISSING.to_owned()));
    }
    let request = ListRequest {
        name: LIST_NAME.to_owned(),
        settings: String::new(),
        force: false,
    };
    let published = store.current_list(request, move |draft| {
        build(app.clone(), mount.clone(), draft).boxed()
    });
    Ok(ApiResponse::shared(
        "application/octet-stream",
        published.await?.bytes.clone(),
    ))
}

async fn build(
    app: Arc<AppState>,
    mount: Arc<LocatedMount>,
    draft: ListDraft,
) -> Result<SignedList, OperationError> {
    let serials = spawn_blocking(move || serials_by_issuer(draft.revocations));
    let mut sections = Vec::new();
    for (issuer, serials) in serials.await.map_err(|_| OperationError::Stopping)?? {
        let issuer_key = KnownCa::find(&app, &mount, &issuer).await?;
        sections.push((issuer_key.ok_or_else(corruption)?, serials));
    }
    let krl = Krl {
        version: draft.number,
        generated_s: draft.now_ms / 1_000,
        sections,
    };
    let bytes = spawn_blocking(move || krl.encode(&mount_tag(&mount)));
    Ok(SignedList {
        bytes: bytes.await.map_err(|_| OperationError::Stopping)?,
        next_update_ms: None,
        renew_ms: None,
    })
}

fn serials_by_issuer(revocations: Vec<Revocation>) -> Result<BTreeMap<String, Vec<Serial>>, OperationError> {
    let mut groups: BTreeMap<String, Vec<Serial>> = BTreeMap::new();
    for revocation in revocations {
        let serial = Serial::parse(&revocation.serial).ok_or_else(corruption)?;
        groups.entry(revocation.issuer).or_default().push(serial);
    }
    groups.values_mut().for_each(|serials| serials.sort_unstable());
    Ok(groups)
}

fn corruption() -> OperationError {
    OperationError::Damaged("a revocation of an SSH certificate cannot be listed".to_owned())
}
