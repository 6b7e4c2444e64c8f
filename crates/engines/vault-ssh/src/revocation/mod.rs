//! Revocation. A mount has one KRL, for all its present and former issuers.
//!
//! | module | purpose |
//! |---|---|
//! | `revoke` | revokes a certificate |
//! | `keys` | revokes a key or a key ID |
//! | `entries` | the stored form of the KRL's entries |
//! | `publication` | serves the KRL |
//! | `import` | adds the entries of a KRL |
//! | `recovery` | whether revocations may be missing |

mod entries;
mod import;
mod keys;
mod publication;
mod recovery;
mod revoke;

pub(crate) use entries::{is_key_id_revoked, is_key_revoked};

use crate::{issuers::Issuers, roles};
use conclave_api::AppState;
use conclave_certificates::{CertificateProblem, CertificateStore, ListSpec, MountDescription, command_for};
use conclave_key_algorithms::HashAlgorithm;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_vault::{call::Call, errors::VaultError, routes::RouteSpec};
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;

/// The KRL's name in the store of certificates.
pub(crate) const LIST_NAME: &str = "krl";

fn withholding_reason(mount: &LocatedMount) -> String {
    format!(
        "the KRL and the CA keys are not published, because the cluster was restored or recovered, or its time was wrong, and \
         revocations may be missing; import a host's KRL with {}, or confirm that none is newer with {}",
        command_for(mount, "revocation import FILE"),
        command_for(mount, "revocation confirm --only restore")
    )
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let mut routes = vec![
        revoke::route(),
        keys::route(),
        import::route(),
        publication::route(),
    ];
    routes.extend(recovery::routes());
    routes
}

pub(crate) fn describe<'a>(
    app: &'a Arc<AppState>,
    mount: &'a Arc<LocatedMount>,
) -> BoxFuture<'a, Result<MountDescription, OperationError>> {
    async move {
        let (issuers, _) = Issuers::load(app, mount).await?;
        let path = mount.namespace.path_of(&mount.path);
        let mut description = MountDescription {
            lists: Vec::from_iter(list_spec(&issuers)),
            revoked_issuers: issuers.revoked.keys().cloned().collect(),
            ..MountDescription::default()
        };
        let roles = roles::select(app, mount, |role| {
            (role.issuer_ref.clone(), role.expiry_warning_ms)
        })
        .await?;
        for (name, (issuer_ref, warning_ms)) in roles {
            if let Err(error) = issuers.require_usable(&issuer_ref) {
                let message = format!("Role {name} in {path} cannot sign: {}", error.message());
                let advice = "Give the role an issuer, or delete it if it is no longer used.";
                description.problems.push(CertificateProblem::new(
                    CertificateProblem::ROLE,
                    &path,
                    message,
                    advice,
                ));
            }
            if warning_ms > 0 {
                description.expiry_warnings_ms.insert(name, warning_ms);
            }
        }
        Ok(description)
    }
    .boxed()
}

/// The mount's KRL. `None` if the mount never had an issuer.
fn list_spec(issuers: &Issuers) -> Option<ListSpec> {
    issuers.first_created_ms.map(|created_ms| ListSpec {
        name: LIST_NAME.to_owned(),
        issuer: String::new(),
        created_ms,
        renews: false,
        unconfirmed_import_ms: issuers.awaiting_krl().next().map(|issuer| issuer.created_ms),
    })
}

/// The current issuers, if hosts may replace their files. A restore can bring back a deleted CA, and a shorter KRL would
/// overwrite the copies from which the operator can restore the rest.
pub(crate) async fn published_issuers(
    app: &Arc<AppState>,
    mount: &Arc<LocatedMount>,
) -> Result<Arc<Issuers>, VaultError> {
    let snapshot = CertificateStore::new(app, mount).snapshot().await?;
    let (issuers, _) = Issuers::load(app, mount).await?;
    match snapshot.is_withheld(&list_spec(&issuers).ok_or(VaultError::Nothing)?)? {
        true => Err(VaultError::Unfinished(withholding_reason(mount))),
        false => Ok(issuers),
    }
}

async fn withheld_warning(call: &Call) -> Result<Option<String>, VaultError> {
    match published_issuers(&call.app, &call.address.mounted).await {
        Ok(_) | Err(VaultError::Nothing) => Ok(None),
        Err(VaultError::Unfinished(reason)) => Ok(Some(format!(
            "hosts do not learn of this revocation yet: {reason}"
        ))),
        Err(error) => Err(error),
    }
}

/// Identifies a mount in its public KRL, also after a move or a restore.
fn mount_tag(mount: &LocatedMount) -> String {
    hex::encode(&HashAlgorithm::Sha256.digest(mount.mount.uuid.as_bytes())[..8])
}
