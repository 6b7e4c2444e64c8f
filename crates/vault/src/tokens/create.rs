//! The handlers that create tokens: a child (`create`), an orphan (`create-orphan`) or one from a role
//! (`create/ROLE`).

use super::{
    MountTtls,
    new_token::{self, FIELDS, Way, new_token},
    role::TokenRole,
    roles,
    views::{Auth, identity_policies},
};
use crate::{
    body::Body,
    call::Call,
    envelope,
    errors::{Refusal, invalid},
    fields::Fields,
    identity::{self, Met},
    logins::login_preconditions,
    paths::Rest,
    policies as registered,
    token_namespace::token_names,
};
use conclave_api::Answer;
use conclave_cluster::model::Action;
use conclave_service::leases::{Role, Subgroup};
use std::collections::BTreeMap;

pub(crate) async fn child(call: Call, body: Body) -> Result<Answer, Refusal> {
    create(&call, &body, Way::of(&call.address)).await
}

pub(crate) async fn orphan(call: Call, body: Body) -> Result<Answer, Refusal> {
    let way = Way {
        is_orphan: true,
        ..Way::of(&call.address)
    };
    create(&call, &body, way).await
}

pub(crate) async fn by_role(call: Call, name: Rest, body: Body) -> Result<Answer, Refusal> {
    new_token::check(&Fields::read(&body)?)?;
    let record = roles::record(&call.address, &name)?;
    let role =
        login_preconditions::find_now::<TokenRole>(&call.edge, call.home(), record, call.deadline()).await?;
    let role = role
        .ok_or_else(|| invalid(format!("unknown role {}", name.as_str())))?
        .record;
    let mut way = Way::of(&call.address);
    way.is_orphan = role.are_orphans;
    if !role.path_suffix.is_empty() {
        way.path = format!("{}/{}", way.path, role.path_suffix);
    }
    let kept = Role {
        method: call.address.mounted.mount.engine.name().to_owned(),
        accessor: call.address.mounted.mount.accessor.clone(),
        name: name.as_str().to_owned(),
    };
    way.role = Some((kept, role));
    create(&call, &body, way).await
}

async fn create(call: &Call, body: &Body, way: Way) -> Result<Answer, Refusal> {
    let (edge, caller, address, bearer) = (&*call.edge, &call.caller, &call.address, &call.bearer);
    let (mount_ttls, _) = MountTtls::current(edge, &address.namespace, None).await?;
    let way = Way {
        mount_ttls,
        comes_from_above: bearer.namespace.home != *address.home(),
        ..way
    };
    let fields = Fields::read(body)?;
    let (home, deadline) = (address.home(), edge.deadline());
    let alias = new_token::alias(&fields, way.role.as_ref().map(|(_, role)| &**role))?;
    let (mut new, mut warnings) = new_token(&fields, bearer, way)?;
    if let Some(alias) = alias {
        let met = Met {
            mount_accessor: &address.mounted.mount.accessor,
            name: &alias,
            metadata: &BTreeMap::new(),
            role_metadata: &BTreeMap::new(),
            groups: &[],
        };
        new.content.entity = Some(identity::entity(edge, caller, home, met, deadline).await?);
    }
    let names = token_names(&address.namespace);
    let subgroup = Subgroup::by_segment(&new.content);
    let granted = edge
        .leases
        .grant_indexed(caller, Action::Grant, (home, &subgroup), names, new, deadline)
        .await?;
    let token = &granted.lease;
    // The token exists already, so a failure here only loses a warning.
    let missing = registered::missing(edge, home, &token.content.policies, deadline).await;
    let missing = missing.unwrap_or_default();
    warnings.extend(
        missing
            .iter()
            .map(|policy| format!("Policy {policy:?} does not exist")),
    );
    warnings.extend(fields.warnings(&FIELDS));
    let of_identity = identity_policies(edge, home, &token.content)
        .await
        .unwrap_or_default();
    let auth = Auth::new(token, &granted.bearer, &of_identity);
    Ok(envelope::of_token(caller, &auth, &warnings))
}
