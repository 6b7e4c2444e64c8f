//! Imports CRLs and certificates, after a restore or from another CA, and tells whether revocations may be missing.

use super::{
    audit_lookup,
    config::{self, CrlConfig},
    history::{self, History},
    lists,
    publisher::Publisher,
    revoke::{KnownCertificate, last_expiry_ms, revoke_named_issuer},
    run_blocking,
};
use crate::{
    authority::{Authority, Issuer},
    errors::is_rejection,
    fields::text,
    scope::Scope,
    signing::seconds_to_ms,
};
use conclave_api::ApiResponse;
use conclave_certificates::{Batch, Revocation};
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_key_algorithms::KeyError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    routes::{RouteOptions, RouteSpec},
};
use conclave_x509::Crl;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::slice;

/// The largest CRL that a mount publishes fits, in PEM.
const CRL_BODY_BYTES_MAX: usize = 96 << 20;
const CERTIFICATES_PER_REQUEST: usize = 200;
/// The reason code of an entry that ends a certificate's suspension.
const REMOVE_FROM_CRL: u8 = 8;
const CERTIFICATE_HOLD: u8 = 6;
const UNKNOWN_PUBLISHER: &str = "revocations may still be missing: several mounts have this CA, and the CRL does not name its own; \
     import the last CRL of each, and then confirm";

const CRL: Field = field(
    "crl",
    Kind::Text,
    "A complete CRL of one of the mount's issuers, in PEM or as DER in base64.",
)
.format("pem")
.required();
const ISSUER_REF: Field = field(
    "issuer_ref",
    Kind::Text,
    "The issuer's name or ID. By default, all issuers.",
);
const ONLY: Field = field(
    "only",
    Kind::Text,
    "`restore` or `import`: the one cause of doubt to confirm. By default, the restore while a selected CRL is withheld, and otherwise the import.",
);
const CERTIFICATES: Field = field(
    "certificates",
    Kind::Any,
    "Up to 200 objects with a `certificate` in PEM and, if it is revoked, a `revocation_time` in Unix seconds.",
)
.required();

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportedCertificate {
    certificate: String,
    #[serde(default)]
    revocation_time: u64,
}

/// The response to an import of certificates.
#[derive(Default, Serialize)]
struct CertificateImport {
    imported: usize,
    existing: usize,
    expired: usize,
    /// The number of new revocations.
    revoked: u64,
    rejected: Vec<Value>,
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let status_route = RouteSpec::new("The published CRLs, and whether a restore may have lost revocations.")
        .read(Action::Info, read_status);
    let crl_route = RouteSpec::new("Adds the revocations of a published CRL.")
        .write(Action::Revoke, import_crl)
        .fields(&[CRL])
        .with_large_body(CRL_BODY_BYTES_MAX);
    let confirm_route =
        RouteSpec::new("Confirms that a restore, a recovery or the import of a CA has lost no revocation.")
            .write(Action::Put, confirm)
            .fields(&[ISSUER_REF, ONLY]);
    let certificates_route = RouteSpec::new("Stores certificates that the mount's issuers signed elsewhere.")
        .write(Action::Put, import_certificates)
        .fields(&[CERTIFICATES])
        .with_options(RouteOptions::REQUIRES_SUDO);
    vec![
        ("/pki/revocation-status", status_route),
        ("/pki/crl/import", crl_route),
        ("/pki/crl/confirm", confirm_route),
        ("/pki/certs/import", certificates_route),
    ]
}

async fn read_status(call: Call) -> Result<ApiResponse, VaultError> {
    audit_lookup(&call, "the state of the CRLs").await?;
    status_response(&call, &[]).await
}

async fn status_response(call: &Call, warnings: &[String]) -> Result<ApiResponse, VaultError> {
    let scope = Scope::of(call);
    let snapshot = scope.certificates().snapshot().await?;
    let authority = Authority::local(scope.app, scope.mount).await?;
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let status = snapshot.revocation_status(&lists::specs(scope.app, &authority, &config))?;
    Ok(envelope::ok_with_warnings(&call.caller, &status, warnings))
}

async fn confirm(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, scope) = (Fields::read(&body)?, Scope::of(&call));
    let (reference, only) = (text(&fields, &ISSUER_REF)?, text(&fields, &ONLY)?);
    if !["", "restore", "import"].contains(&only.as_str()) {
        return Err(VaultError::field(ONLY.name, "it must be restore or import"));
    }
    let authority = Authority::current(scope).await?;
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let issuers = match reference.as_str() {
        "" => lists::owners(&authority),
        reference => vec![authority.issuer(reference)?],
    };
    let specs: Vec<_> = issuers
        .iter()
        .map(|issuer| lists::spec(issuer, &config))
        .collect();
    let store = scope.certificates();
    let status = store.snapshot().await?.revocation_status(&specs)?;
    // An operator who settles a restore says nothing about the time before an import, so that needs its own confirmation.
    let is_for_restore = match only.as_str() {
        "" => status.lists.iter().any(|list| list.restore_time.is_some()),
        cause => cause == "restore",
    };
    if only != "import" {
        store.confirm_lists(scope.caller, &specs).await?;
    } else {
        let mut batch = Batch::default();
        batch.audit("confirmed that no revocation is missing".to_owned());
        store.commit(scope.caller, batch).await?;
    }
    if !is_for_restore {
        history::record(scope, &issuers, 0, true).await?;
    }
    status_response(&call, &fields.warnings(&[ISSUER_REF, ONLY])).await
}

async fn import_crl(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, scope) = (Fields::read(&body)?, Scope::of(&call));
    let (crl_text, mut warnings) = (text(&fields, &CRL)?, fields.warnings(&[CRL]));
    let authority = Authority::current(scope).await?;
    let (issuer, crl, revocations) = run_blocking(move || read_crl(&authority, &crl_text)).await?;
    let config = config::load::<CrlConfig>(scope.app, scope.mount).await?;
    let (store, spec) = (scope.certificates(), lists::spec(&issuer, &config));
    let (number_prefix, number) = History::of(&issuer, &config).numbering_after(&crl)?;
    if number_prefix > 0 {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let snapshot = store.snapshot().await?;
    let is_withheld = snapshot.is_withheld(&spec)?;
    let publisher = Publisher::of(&crl, &spec.name, scope, &snapshot).await?;
    drop(snapshot);
    // This precedes the import, which ends the doubt. Another mount's retirement of a shared root does not apply here.
    if publisher == Publisher::NoOtherMount {
        warnings.extend(revoke_roots(scope, &issuer, &crl).await?);
    }
    let can_settle = publisher == Publisher::NoOtherMount && !history::precedes_import(&crl, &issuer);
    let accepted_number = number.filter(|_| !is_withheld || can_settle);
    let mut import = store
        .import_list(scope.caller, &spec, accepted_number, revocations)
        .await?;
    if import.may_be_missing && publisher == Publisher::Unknown {
        import.warning = Some(UNKNOWN_PUBLISHER.to_owned());
    }
    warnings.extend(import.warning.clone());
    if crl
        .entries
        .iter()
        .any(|entry| entry.reason == Some(CERTIFICATE_HOLD))
    {
        warnings.push("The CRL has suspended certificates, which are now revoked permanently.".to_owned());
    }
    if crl.is_partial {
        warnings.push(
            "The CRL covers only some certificates or reasons. Import the others, and then confirm."
                .to_owned(),
        );
    } else {
        let reason = history::incompleteness_reason(&crl);
        history::record(scope, slice::from_ref(&issuer), number_prefix, reason.is_none()).await?;
        let is_in_doubt = history::is_recorded(scope.app)
            && (issuer.key().is_none() || spec.unconfirmed_import_ms.is_some());
        warnings.extend(reason.filter(|_| is_in_doubt).map(str::to_owned));
    }
    let has_settled_restore = is_withheld && !import.may_be_missing;
    if let Some(warning) = history::import_warnings(scope, slice::from_ref(&issuer))
        .await?
        .pop()
    {
        import.may_be_missing = true;
        import.warning = import.warning.or_else(|| Some(warning.clone()));
        warnings.push(warning);
    }
    let specs = lists::specs(scope.app, &issuer.authority, &config);
    let status = store.snapshot().await?.revocation_status(&specs)?;
    let withheld = status.lists.iter().filter(|list| list.restore_time.is_some());
    let mut data = json!(import);
    data["withheld_issuers"] = withheld.map(|list| list.issuer.as_str()).collect();
    data["is_foreign"] = json!(!can_settle);
    data["settled_restore"] = json!(has_settled_restore);
    data["issuer_id"] = json!(issuer.id);
    Ok(envelope::ok_with_warnings(&call.caller, &data, &warnings))
}

/// Revokes the roots that a CRL of `issuer` reports as revoked. Returns a warning for each new revocation.
async fn revoke_roots(scope: Scope<'_>, issuer: &Issuer, crl: &Crl) -> Result<Vec<String>, VaultError> {
    let roots: Vec<Issuer> = lists::equivalents(issuer)
        .filter(|root| {
            crl.revoked_roots.contains(&root.certificate.serial_number) && root.certificate.is_self_signed()
        })
        .collect();
    let mut warnings = Vec::new();
    for root in roots {
        revoke_named_issuer(scope, &root.id).await?;
        if root.revoked_ms.is_none() {
            warnings.push(format!(
                "The root {} was revoked after the backup, so it is revoked again.",
                root.certificate.subject
            ));
        }
    }
    Ok(warnings)
}

/// The issuer that signed a CRL, that CRL, and its revocations.
fn read_crl(authority: &Authority, text: &str) -> Result<(Issuer, Crl, Vec<Revocation>), KeyError> {
    let reject = |reason: &str| KeyError::Invalid(reason.to_owned());
    let crl = Crl::from_text(text)?;
    let issuer = authority
        .issuers()
        .find(|issuer| crl.is_signed_by(&issuer.certificate));
    let issuer = issuer.ok_or_else(|| {
        KeyError::Invalid(format!(
            "no issuer in this mount signed the CRL of {}; if a restore has lost that CA and brought back a root that you \
             had revoked, revoke that root again",
            crl.issuer
        ))
    })?;
    if crl.is_indirect {
        return Err(reject(
            "an indirect CRL cannot be imported, because it can have the serial numbers of other CAs",
        ));
    }
    if crl.delta_base.is_some() {
        return Err(reject("a delta CRL cannot be imported; import the complete CRL"));
    }
    // A CRL does not say when its certificates expire, so an entry stays for as long as any of them can be valid.
    let (not_after_ms, list) = (last_expiry_ms(&issuer), issuer.list_name());
    let entries = crl
        .entries
        .iter()
        .filter(|entry| entry.reason != Some(REMOVE_FROM_CRL));
    let revocations = entries.map(|entry| Revocation {
        serial: entry.serial_number.to_string(),
        list: list.clone(),
        issuer: issuer.id.clone(),
        not_after_ms,
        revoked_ms: seconds_to_ms(entry.revoked_at),
        reason: entry.reason.unwrap_or_default(),
    });
    let revocations = revocations.collect();
    Ok((issuer, crl, revocations))
}

async fn import_certificates(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, scope) = (Fields::read(&body)?, Scope::of(&call));
    let expected = "a list of up to 200 objects with `certificate` and `revocation_time`";
    let items = fields.deserialized::<Vec<ImportedCertificate>>(CERTIFICATES.name, expected)?;
    let items = items.filter(|items| items.len() <= CERTIFICATES_PER_REQUEST);
    let items =
        items.ok_or_else(|| VaultError::field(CERTIFICATES.name, format!("it must be {expected}")))?;
    let (authority, store) = (Authority::current(scope).await?, scope.certificates());
    let snapshot = store.snapshot().await?;
    let (mut import, mut certificates, mut revocations) =
        (CertificateImport::default(), Vec::new(), Vec::new());
    for (index, item) in items.iter().enumerate() {
        match KnownCertificate::presented(&snapshot, &authority, &item.certificate).await {
            Ok(known) if known.summary.not_after_ms < snapshot.date_ms() => import.expired += 1,
            Ok(known) => {
                revocations.extend((item.revocation_time > 0).then(|| Revocation {
                    revoked_ms: item.revocation_time.saturating_mul(1_000).min(snapshot.date_ms()),
                    ..Revocation::of(&known.summary)
                }));
                let serial = &known.summary.serial;
                if known.is_stored || snapshot.certificate(serial)?.is_none() {
                    certificates.push(known);
                } else {
                    let error =
                        format!("a different certificate with serial {serial} is stored in this mount");
                    import.rejected.push(json!({"index": index, "error": error}));
                }
            }
            Err(error) if is_rejection(&error) => import
                .rejected
                .push(json!({"index": index, "error": error.message()})),
            Err(error) => return Err(error),
        }
    }
    let mut batch = Batch::default();
    let new_count = certificates.iter().filter(|known| !known.is_stored).count();
    batch.audit(format!("certificates imported: {new_count}"));
    store.commit(scope.caller, batch).await?;
    // The revocations come first, so that a revoked certificate is never reported as good.
    import.revoked = store.revoke_all(scope.caller, revocations).await?;
    let writes: Vec<_> = certificates.iter().map(|known| known.store(scope)).collect();
    for is_new in join_all(writes).await {
        import.imported += usize::from(is_new?);
    }
    import.existing = certificates.len() - import.imported;
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &import,
        &fields.warnings(&[CERTIFICATES]),
    ))
}
