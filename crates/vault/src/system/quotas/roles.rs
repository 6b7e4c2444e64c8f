//! As which role somebody wants to log in, for quotas of roles. Whether there is such a role is found out when it is done.

use crate::{
    address::{Address, Way},
    body::Body,
    fields::Fields,
    logins::{approle, jwt},
};
use conclave_api::Edge;
use conclave_service::{mounts::Engine, operations::OperationError};

/// Whether logins there say a role.
pub(super) fn are_known(engine: Engine) -> bool {
    matches!(
        engine,
        Engine::Approle | Engine::Jwt | Engine::Oidc | Engine::Kubernetes
    )
}

/// `None`: it says none.
pub(super) async fn wanted(edge: &Edge, way: &Way, body: &Body) -> Result<Option<String>, OperationError> {
    let Some(address) = Address::of(way) else {
        return Ok(None);
    };
    // What is wrong with it is told by whoever does what it asks for.
    let Ok(fields) = Fields::read(body) else {
        return Ok(None);
    };
    let said = |name: &'static str| {
        let said = fields.string(name).ok().flatten().filter(|said| !said.is_empty());
        said.map(|said| conclave_types::credential::trim(&said).to_owned())
    };
    let deadline = edge.deadline();
    match address.mounted.mount.engine {
        Engine::Approle => match said("role_id") {
            Some(id) => approle::role_with_id(edge, &address, &id, deadline).await,
            None => Ok(None),
        },
        Engine::Jwt | Engine::Oidc => match said("role") {
            Some(role) => Ok(Some(role)),
            None => jwt::default_role(edge, &address, deadline).await,
        },
        Engine::Kubernetes => Ok(said("role")),
        _ => Ok(None),
    }
}
