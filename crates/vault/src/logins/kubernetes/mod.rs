//! Logins by Kubernetes' service accounts: a pod shows the JWT that its cluster gave it.
//!
//! | file        | idea                                                                     |
//! |-------------|---------------------------------------------------------------------------|
//! | `config`    | which cluster it is, and how it is asked                                  |
//! | `role`      | which service accounts of which namespaces it is for                      |
//! | `selector`  | namespaces by their labels                                                |
//! | `account`   | whose JWT it is                                                           |
//! | `cluster`   | what the cluster says of a JWT, and of a namespace                        |
//! | `login`     | all of that together                                                      |

mod account;
mod cluster;
mod config;
mod login;
mod role;
mod selector;

use super::{super::routes::At, TokenParameters, method_roles, standing};
use conclave_api::Edge;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use role::Role;
use tokio::time::Instant;

/// What lies at such a mount.
pub(crate) fn routes() -> Vec<(&'static str, At)> {
    let paths = ["/kubernetes/role", "/kubernetes/role/", "/kubernetes/role/{name}"];
    let mut routes = method_roles::routes::<Role>(paths);
    routes.extend([config::route(), login::route()]);
    routes
}

/// What a role says of its tokens now. `None`: there is none any more.
pub(super) async fn parameters(
    edge: &Edge,
    home: &NamespacePath,
    record: String,
    deadline: Instant,
) -> Result<Option<TokenParameters>, OperationError> {
    let role = standing::find_now::<Role>(edge, home, record, deadline).await?;
    Ok(role.map(|role| role.record.parameters.clone()))
}
