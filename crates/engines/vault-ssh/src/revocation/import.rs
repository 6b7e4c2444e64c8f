//! Imports a KRL: the mount's own after a restore, or the one that an imported CA had.
//!
//! A KRL has no signature to check. It can only add revocations, and say what `krl/confirm` can say.

use super::{
    entries::{ANY_ISSUER, is_plain, revocation_of, revoke_covered_certificates},
    list_spec, mount_tag,
    recovery::confirm_imports,
    withheld_warning,
};
use crate::{
    format::{
        SshPublicKey,
        certificate::Serial,
        krl::{Entry, KeyForm, Krl},
    },
    issuers::{Issuers, KnownCa, id_of},
    responses::{field_error, key_error},
};
use conclave_api::ApiResponse;
use conclave_audit::Subject;
use conclave_certificates::{CertificateStore, ListImport, Revocation};
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_key_algorithms::{KeyError, SlowPool, decode_base64};
use conclave_service::operations::OperationError;
use conclave_types::calendar;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
};
use conclave_vault_policy::Operation;
use serde::Serialize;
use std::{collections::BTreeSet, sync::Arc};
use tokio::task::spawn_blocking;

/// Enough for the base64 of a million serial numbers.
const IMPORT_BYTES_MAX: usize = 16 << 20;
/// A longer range among the random serial numbers would revoke future certificates.
const RANDOM_RANGE_MAX: u64 = 1 << 32;
/// A KRL cannot report an unconfirmed import as a CRL does, because release 0.4 rejects any other text in its comment.
const UNKNOWN_COMPLETENESS: &str = "a mount published this KRL, which does not show whether that mount had all revocations; if its \
     revocation status is `complete`, confirm the import, and otherwise import the original CA's last KRL";
const KRL: Field = field(
    "krl",
    Kind::Base64,
    "A KRL of this mount or of ssh-keygen, in base64.",
)
.required();
const PUBLIC_KEY: Field = field(
    "public_key",
    Kind::Text,
    "The CA that is about to be imported. The KRL must suit it, and settles no restore. A mount's KRL does not complete the import.",
);
const FIELDS: [Field; 2] = [KRL, PUBLIC_KEY];

#[derive(Serialize)]
struct ImportResponse {
    #[serde(flatten)]
    outcome: ListImport,
    /// Whether the KRL does not complete the import of the CA in `public_key`.
    needs_confirmation: bool,
}

pub(super) fn route() -> (&'static str, RouteSpec) {
    let route = RouteSpec::new("Adds the entries of a KRL.")
        .write(Action::Revoke, import)
        .fields(&FIELDS)
        .with_large_body(IMPORT_BYTES_MAX);
    ("/ssh/krl/import", route)
}

async fn import(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, mount) = (Fields::read(&body)?, &call.address.mounted);
    let text = fields.string(KRL.name)?.unwrap_or_default();
    let decoding = SlowPool::shared().run_long(move |_| {
        Krl::decode(&decode_base64(&text).ok_or_else(|| KeyError::Invalid("it is not base64".to_owned()))?)
    });
    let krl = decoding
        .await
        .map_err(key_error)?
        .map_err(field_error(KRL.name))?;
    let line = fields.string(PUBLIC_KEY.name)?.filter(|line| !line.is_empty());
    let new_ca = line
        .map(|line| SshPublicKey::parse(&line))
        .transpose()
        .map_err(field_error(PUBLIC_KEY.name))?;
    let is_own = new_ca.is_none() && krl.is_from(&mount_tag(mount)).map_err(field_error(KRL.name))?;
    let issuers = Issuers::current(&call).await?;
    let ids: Vec<String> = krl
        .sections
        .iter()
        .filter_map(|(key, _)| key.as_ref().map(id_of))
        .collect();
    let mut warnings = fields.warnings(&FIELDS);
    let is_from_a_mount = krl.is_from_any_mount();
    let needs_confirmation = is_from_a_mount
        && new_ca.as_ref().is_some_and(|key| {
            let issuer = issuers.find(&id_of(key));
            issuer.is_none_or(|issuer| issuer.awaits_krl)
        });
    let outcome = if is_own {
        import_own(&call, &issuers, krl).await?
    } else {
        authorize_any_entry(&call).await?;
        let omits_new_ca = !ids.is_empty() && new_ca.as_ref().is_some_and(|key| !ids.contains(&id_of(key)));
        if omits_new_ca && !is_from_a_mount {
            return Err(invalid(
                "the KRL names only other CAs; if it is the right one, use --nothing-revoked, and then `conclave ssh revocation import`",
            ));
        }
        warnings.extend(check_foreign(&issuers, new_ca.as_ref(), &krl)?);
        if needs_confirmation {
            warnings.push(UNKNOWN_COMPLETENESS.to_owned());
        }
        let (entries, added) = (krl.entry_count() as u64, store_entries(&call, krl).await?);
        if !is_from_a_mount {
            confirm_imports(&call, &issuers, &|issuer| ids.contains(&issuer.id)).await?;
        }
        let warning = withheld_warning(&call).await?;
        ListImport {
            entries,
            added,
            may_be_missing: warning.is_some() || needs_confirmation,
            warning,
        }
    };
    warnings.extend(outcome.warning.clone());
    let issuers = Issuers::current(&call).await?;
    warnings.extend(issuers.all.iter().filter_map(|issuer| issuers.warning(issuer)));
    let response = ImportResponse {
        outcome,
        needs_confirmation,
    };
    Ok(envelope::ok_with_warnings(&call.caller, &response, &warnings))
}

/// Entries other than serial numbers can do what `revoke-key` does, so they need its permission, except to repair a restore.
async fn authorize_any_entry(call: &Call) -> Result<(), VaultError> {
    call.require_version(CLUSTER_SETTINGS).await?;
    let (namespace, path) = (
        &call.address.namespace.path,
        format!("{}revoke-key", call.address.mounted.path),
    );
    let is_allowed = call
        .bearer
        .acl()
        .is_none_or(|acl| acl.may_allow(namespace, &path, Operation::Update));
    if is_allowed || withheld_warning(call).await?.is_some() {
        return Ok(());
    }
    let subject = Subject::Other("ssh KRL import");
    Err(
        match call
            .app
            .operations
            .deny(&call.caller, Action::Revoke, subject, call.deadline())
            .await
        {
            OperationError::Denied => VaultError::Forbidden(format!(
                "permission denied: this KRL also needs `update` on {path}"
            )),
            error => error.into(),
        },
    )
}

async fn import_own(call: &Call, issuers: &Issuers, mut krl: Krl) -> Result<ListImport, VaultError> {
    let list = list_spec(issuers).ok_or_else(|| invalid("the mount never had an issuer; add one first"))?;
    let (number, entries) = (krl.version, krl.entry_count() as u64);
    let mut added = revoke_deleted_issuers(call, issuers, &mut krl).await?;
    added += store_entries(call, krl).await?;
    let store = CertificateStore::new(&call.app, &call.address.mounted);
    let outcome = store
        .import_list(&call.caller, &list, Some(number), Vec::new())
        .await?;
    Ok(ListImport {
        entries,
        added,
        ..outcome
    })
}

/// Moves the keys of the mount's CAs from the list to the record of the issuers. Returns how many are new there.
async fn revoke_deleted_issuers(call: &Call, issuers: &Issuers, krl: &mut Krl) -> Result<u64, VaultError> {
    let (mut keys, mut ids) = (BTreeSet::new(), Vec::new());
    for id in issuers.revoked.keys() {
        let key = KnownCa::find(&call.app, &call.address.mounted, id).await?;
        keys.extend(key.map(|key| Entry::Key(KeyForm::Blob, key.blob().to_vec())));
    }
    for issuer in issuers.all.iter().filter(|issuer| !issuers.is_revoked(issuer)) {
        let key = issuer.parsed_key()?;
        keys.extend(Entry::all_for_key(key.blob()));
        // An issuer that is newer than the list was imported again on purpose.
        if krl.has_key(&key) && calendar::to_date_ms(issuer.created_ms) / 1_000 <= krl.generated_s {
            ids.push(issuer.id.as_str());
        }
    }
    for (_, entries) in krl.sections.iter_mut().filter(|(key, _)| key.is_none()) {
        entries.retain(|entry| !keys.contains(entry));
    }
    if !ids.is_empty() {
        authorize_any_entry(call).await?;
        let now_ms = call.app.cluster.view().time_ms();
        Issuers::change(call, |issuers, _| {
            ids.iter().for_each(|id| issuers.revoke(id, now_ms));
            Ok(())
        })
        .await?;
    }
    Ok(ids.len() as u64)
}

/// Rejects a list that would make an issuer useless, and warns about what else will not work.
fn check_foreign(
    issuers: &Issuers,
    new_ca: Option<&SshPublicKey>,
    krl: &Krl,
) -> Result<BTreeSet<String>, VaultError> {
    let mut warnings = BTreeSet::new();
    let mut signers = Vec::from_iter(new_ca.cloned());
    for issuer in &issuers.all {
        signers.push(issuer.parsed_key()?);
    }
    if let Some(key) = signers.iter().find(|key| krl.has_key(key)) {
        return Err(invalid(format!(
            "the KRL revokes the CA {}, so that cannot be an issuer of this mount",
            key.fingerprint()
        )));
    }
    for (key, entries) in &krl.sections {
        let covers_new_serials = |entry: &Entry| match entry {
            Entry::Serials(first, last) => {
                last.saturating_sub(Serial::RANDOM_MIN.get().max(*first)) > RANDOM_RANGE_MAX
            }
            _ => false,
        };
        if entries.iter().any(covers_new_serials) {
            const PROBLEM: &str =
                "a range in the KRL covers the serial numbers of future certificates, which start at 2^62";
            let key = key
                .as_ref()
                .filter(|key| signers.iter().all(|signer| signer.blob() != key.blob()));
            let fingerprint = key.ok_or_else(|| invalid(PROBLEM))?.fingerprint();
            warnings.insert(format!("do not sign with the CA {fingerprint}: {PROBLEM}"));
        }
        if entries
            .iter()
            .any(|entry| matches!(entry, Entry::Key(KeyForm::Sha256, _)))
        {
            warnings.insert(
                "the KRL has SHA-256 fingerprints, so every host needs OpenSSH 7.9 or later".to_owned(),
            );
        }
    }
    Ok(warnings)
}

/// Returns how many entries are new.
async fn store_entries(call: &Call, krl: Krl) -> Result<u64, VaultError> {
    let (mount, krl, mut added) = (&call.address.mounted, Arc::new(krl), 0);
    // Hosts can trust CAs that the mount never had, or that a restore lost.
    for (key, _) in &krl.sections {
        if let Some(key) = key
            && KnownCa::find(&call.app, mount, &id_of(key)).await?.is_none()
        {
            call.change("ssh CA public key", |draft| KnownCa::put(draft, mount, key))
                .await?;
        }
    }
    let store = CertificateStore::new(&call.app, mount);
    // The second pass stores the serial numbers whose plain name another issuer took during the first.
    for _ in 0..2 {
        let revocations = missing_revocations(&store, krl.clone()).await?;
        if !revocations.iter().all(is_plain) {
            authorize_any_entry(call).await?;
        }
        added += store.revoke_all(&call.caller, revocations).await?;
    }
    let is_serial = |entry: &Entry| matches!(entry, Entry::Serials(..));
    if !krl
        .sections
        .iter()
        .all(|(_, entries)| entries.iter().all(is_serial))
    {
        revoke_covered_certificates(call).await?;
    }
    Ok(added)
}

async fn missing_revocations(
    store: &CertificateStore,
    krl: Arc<Krl>,
) -> Result<Vec<Revocation>, OperationError> {
    let snapshot = store.snapshot().await?;
    let search = spawn_blocking(move || {
        let mut revocations = Vec::new();
        for (key, entries) in &krl.sections {
            let issuer = key.as_ref().map_or(ANY_ISSUER.to_owned(), id_of);
            for entry in entries {
                let revocation = revocation_of(&snapshot, &issuer, entry)?;
                if snapshot
                    .revocation(&revocation.list, &revocation.serial)?
                    .is_none()
                {
                    revocations.push(revocation);
                }
            }
        }
        Ok::<_, OperationError>(revocations)
    });
    search.await.map_err(|_| OperationError::Stopping)?
}
