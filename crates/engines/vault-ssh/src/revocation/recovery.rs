//! After a restore or recovery: whether revocations may be missing, and the two ways to end that state.
//!
//! An imported KRL has no signature to check. It can only add revocations and end the state, as `revoke` and `krl/confirm` do.

use super::{list_spec, mount_tag, revoke::new_revocation};
use crate::{
    format::{SshPublicKey, krl::Krl},
    issuers::{KnownCa, id_of},
    responses::{field_error, key_error},
};
use conclave_api::ApiResponse;
use conclave_certificates::{CertificateStore, ListSpec, Revocation};
use conclave_cluster::model::Action;
use conclave_key_algorithms::{KeyError, SlowPool, decode_base64};
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
};

/// Enough for the base64 of a million serial numbers.
const IMPORT_BYTES_MAX: usize = 16 << 20;
const KRL: Field = field(
    "krl",
    Kind::Base64,
    "The newest KRL that a host has from this mount, in base64.",
)
.required();

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let status = RouteSpec::new("Whether a restore or recovery may have lost revocations.")
        .read(Action::Info, read_status);
    let import = RouteSpec::new("Adds the revocations of a KRL that this mount has published.")
        .write(Action::Revoke, import)
        .fields(&[KRL])
        .with_large_body(IMPORT_BYTES_MAX);
    let confirm = RouteSpec::new("Confirms that no revocation is missing.").write(Action::Put, confirm);
    vec![
        ("/ssh/revocation-status", status),
        ("/ssh/krl/import", import),
        ("/ssh/krl/confirm", confirm),
    ]
}

async fn read_status(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("ssh revocation status").await?;
    respond_with_status(&call).await
}

async fn confirm(call: Call) -> Result<ApiResponse, VaultError> {
    let list = current_list_spec(&call).await?;
    let store = CertificateStore::new(&call.app, &call.address.mounted);
    store.confirm_lists(&call.caller, list.as_slice()).await?;
    respond_with_status(&call).await
}

async fn import(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, mount) = (Fields::read(&body)?, &call.address.mounted);
    let (text, tag) = (fields.string(KRL.name)?.unwrap_or_default(), mount_tag(mount));
    let contents = SlowPool::shared()
        .run_long(move |_| KrlContents::parse(&text, &tag))
        .await;
    let contents = contents.map_err(key_error)?.map_err(field_error(KRL.name))?;
    let list = current_list_spec(&call).await?;
    let list = list.ok_or_else(|| invalid("the mount never had an issuer; add one first"))?;
    // The restore may have lost an issuer that hosts trust.
    for key in &contents.issuer_keys {
        if KnownCa::find(&call.app, mount, &id_of(key)).await?.is_none() {
            call.change("ssh CA public key", |draft| KnownCa::put(draft, mount, key))
                .await?;
        }
    }
    let store = CertificateStore::new(&call.app, mount);
    let outcome = store
        .import_list(&call.caller, &list, Some(contents.version), contents.revocations)
        .await?;
    let mut warnings = fields.warnings(&[KRL]);
    warnings.extend(outcome.warning.clone());
    Ok(envelope::ok_with_warnings(&call.caller, &outcome, &warnings))
}

struct KrlContents {
    version: u64,
    issuer_keys: Vec<SshPublicKey>,
    revocations: Vec<Revocation>,
}

impl KrlContents {
    fn parse(text: &str, mount_tag: &str) -> Result<Self, KeyError> {
        let bytes = decode_base64(text).ok_or_else(|| KeyError::Invalid("it is not base64".to_owned()))?;
        let krl = Krl::decode(&bytes, mount_tag)?;
        let (mut issuer_keys, mut revocations) = (Vec::new(), Vec::new());
        for (key, serials) in krl.sections {
            let issuer = id_of(&key);
            // A KRL does not say when its certificates expire.
            revocations.extend(
                serials
                    .into_iter()
                    .map(|serial| new_revocation(serial, &issuer, u64::MAX)),
            );
            issuer_keys.push(key);
        }
        Ok(Self {
            version: krl.version,
            issuer_keys,
            revocations,
        })
    }
}

async fn current_list_spec(call: &Call) -> Result<Option<ListSpec>, OperationError> {
    call.app.cluster.read_barrier(call.deadline()).await?;
    list_spec(&call.app, &call.address.mounted).await
}

async fn respond_with_status(call: &Call) -> Result<ApiResponse, VaultError> {
    let snapshot = CertificateStore::new(&call.app, &call.address.mounted)
        .snapshot()
        .await?;
    let list = list_spec(&call.app, &call.address.mounted).await?;
    Ok(envelope::ok(
        &call.caller,
        &snapshot.revocation_status(list.as_slice())?,
    ))
}
