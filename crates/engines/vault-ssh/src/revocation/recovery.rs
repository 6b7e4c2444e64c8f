//! Whether revocations may be missing, after a restore or the import of a CA, and the confirmation that none is.

use super::{list_spec, withheld_warning};
use crate::issuers::{Issuer, Issuers};
use conclave_api::ApiResponse;
use conclave_certificates::CertificateStore;
use conclave_cluster::model::Action;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
};

const ONLY: Field = field(
    "only",
    Kind::Text,
    "The one cause to confirm. By default, the restore while the KRL is withheld, otherwise the import.",
)
.one_of(&["restore", "import"]);
const ISSUER: Field = field(
    "issuer_ref",
    Kind::Text,
    "Confirms only the import of this issuer, even while the KRL is withheld.",
);

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let status =
        RouteSpec::new("Whether a restore, a recovery or the import of a CA may have lost revocations.")
            .read(Action::Info, read_status);
    let confirm = RouteSpec::new("Confirms that no revocation is missing.")
        .write(Action::Put, confirm)
        .fields(&[ONLY, ISSUER]);
    vec![("/ssh/revocation-status", status), ("/ssh/krl/confirm", confirm)]
}

async fn read_status(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("ssh revocation status").await?;
    respond_with_status(&call).await
}

async fn confirm(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, issuers) = (Fields::read(&body)?, Issuers::current(&call).await?);
    let only = fields.string(ONLY.name)?.unwrap_or_default();
    let reference = fields
        .string(ISSUER.name)?
        .filter(|reference| !reference.is_empty());
    let named = reference
        .map(|reference| issuers.require(&reference))
        .transpose()?;
    // An operator who settles a restore says nothing about the time before an import, so that needs its own confirmation.
    let is_for_restore = match only.as_str() {
        "" => named.is_none() && withheld_warning(&call).await?.is_some(),
        cause => cause == "restore",
    };
    match (only.as_str(), named) {
        ("" | "restore", None) => {
            let store = CertificateStore::new(&call.app, &call.address.mounted);
            store
                .confirm_lists(&call.caller, list_spec(&issuers).as_slice())
                .await?;
        }
        ("" | "import", _) => {}
        _ => {
            return Err(invalid(
                "only must be restore or import; issuer_ref belongs to import",
            ));
        }
    }
    if !is_for_restore {
        confirm_imports(&call, &issuers, &|issuer| {
            named.is_none_or(|named| named.id == issuer.id)
        })
        .await?;
    }
    respond_with_status(&call).await
}

/// Records that the revocations of the selected imported issuers are complete.
pub(super) async fn confirm_imports(
    call: &Call,
    issuers: &Issuers,
    is_selected: &(dyn Fn(&Issuer) -> bool + Sync),
) -> Result<(), VaultError> {
    let ids = Vec::from_iter(
        issuers
            .awaiting_krl()
            .filter(|issuer| is_selected(issuer))
            .map(|issuer| &issuer.id),
    );
    if !ids.is_empty() {
        Issuers::change(call, |issuers, _| {
            for issuer in &mut issuers.all {
                issuer.awaits_krl &= !ids.contains(&&issuer.id);
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn respond_with_status(call: &Call) -> Result<ApiResponse, VaultError> {
    let snapshot = CertificateStore::new(&call.app, &call.address.mounted)
        .snapshot()
        .await?;
    let issuers = Issuers::load(&call.app, &call.address.mounted).await?.0;
    let status = snapshot.revocation_status(list_spec(&issuers).as_slice())?;
    // The one list does not say which of its issuers wait.
    let warnings = Vec::from_iter(
        issuers
            .awaiting_krl()
            .filter_map(|issuer| issuers.warning(issuer)),
    );
    Ok(envelope::ok_with_warnings(&call.caller, &status, &warnings))
}
