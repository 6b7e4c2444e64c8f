//! The password or token that a login presented, retained to ask the provider again at renewals.
//!
//! It is a child lease of the token, so it is deleted with it. It is never cached, and no route returns it.

use super::issue::without_preconditions;
use conclave_api::AppState;
use conclave_service::{
    leases::{Lease, LeaseContent, LeaseSelector, LeaseUpdate, Token},
    operations::{Caller, OperationError},
};
use conclave_types::name::NamespacePath;
use serde::{Deserialize, Serialize};
use zeroize::{ZeroizeOnDrop, Zeroizing};

/// The lease ends with its token. It has an expiry too, so that a restore drops it as it drops the token.
const LIFETIME_MS: u64 = 100 * 365 * 24 * 3_600 * 1_000;

/// Its handle is the token's accessor.
#[derive(Serialize, Deserialize, ZeroizeOnDrop)]
struct RenewalSecret {
    secret: String,
}

impl LeaseContent for RenewalSecret {
    const KIND: &'static str = "renewal secret";
    // It grants nothing, and the login that stores it is audited.
    const IS_AUDITED: bool = false;
}

/// Stores the secret of a token, or deletes it.
pub(crate) async fn set(
    app: &AppState,
    caller: &Caller,
    home: &NamespacePath,
    token: &Lease<Token>,
    secret: Option<&str>,
) -> Result<(), OperationError> {
    let change = |_: Option<&RenewalSecret>| {
        let update = secret.map_or(LeaseUpdate::Ends, |secret| LeaseUpdate::Says {
            content: RenewalSecret {
                secret: secret.to_owned(),
            },
            lifetime_ms: LIFETIME_MS,
        });
        (update, ())
    };
    let (caller, handle_and_parent) = (without_preconditions(caller), (&*token.handle, Some(token.id)));
    app.leases
        .amend(&caller, home, handle_and_parent, change, app.deadline())
        .await
}

/// Reads the secret of a token, after a read barrier.
pub(super) async fn find(
    app: &AppState,
    home: &NamespacePath,
    token: &Lease<Token>,
) -> Result<Option<Zeroizing<String>>, OperationError> {
    let selector = LeaseSelector::Handle(&token.handle);
    let lease = app
        .leases
        .find_now::<RenewalSecret>(home, selector, app.deadline())
        .await?;
    let lease = lease.filter(|lease| lease.parent == Some(token.id));
    Ok(lease.map(|lease| Zeroizing::new(lease.content.secret.clone())))
}
