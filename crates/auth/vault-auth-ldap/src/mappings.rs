//! `groups/` and `users/`: the policies of the directory's groups and users.

use crate::{config::Config, names::leading_dn_value};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action::{Delete, Info, List, Put};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    history,
    logins::records,
    paths::PathParameter,
    routes::RouteSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc};
use zeroize::Zeroizing;

const NAME_BYTES_MAX: usize = 512;
/// The number of policies or groups in one mapping.
const ITEMS_MAX: usize = 256;

/// A stored group mapping. Fields added later need a default.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupMapping {
    pub(crate) policies: Vec<String>,
}

/// A stored user mapping. Fields added later need a default.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct UserMapping {
    pub(crate) policies: Vec<String>,
    /// Groups in addition to those of the directory.
    pub(crate) groups: Vec<String>,
}

trait Mapping: Record {
    const FIELDS: &'static [Field];

    fn from_fields(fields: &Fields, config: &Config) -> Result<Self, VaultError>;

    fn render(&self) -> Value;

    /// A warning about a name that a login is unlikely to have.
    fn name_warning(_name: &str) -> Option<String> {
        None
    }
}

impl Mapping for GroupMapping {
    const FIELDS: &'static [Field] =
        &[field("policies", Kind::Texts, "The policies of the group's members.").reset_if_omitted()];

    fn from_fields(fields: &Fields, _: &Config) -> Result<Self, VaultError> {
        let policies = names(fields, "policies", str::to_lowercase)?;
        Ok(Self { policies })
    }

    fn render(&self) -> Value {
        json!({"policies": self.policies})
    }

    fn name_warning(name: &str) -> Option<String> {
        let common_name = leading_dn_value(name, "cn")?;
        Some(format!(
            "a login reports a group by its name and not by its DN, so this mapping probably applies to nobody: map {common_name:?} instead"
        ))
    }
}

impl Mapping for UserMapping {
    const FIELDS: &'static [Field] = &[
        field(
            "policies",
            Kind::Texts,
            "The user's policies, in addition to those of their groups.",
        )
        .reset_if_omitted(),
        field(
            "groups",
            Kind::Texts,
            "The user's groups, in addition to those of the directory.",
        )
        .reset_if_omitted(),
    ];

    fn from_fields(fields: &Fields, config: &Config) -> Result<Self, VaultError> {
        Ok(Self {
            policies: names(fields, "policies", str::to_lowercase)?,
            groups: names(fields, "groups", |name| config.mapping_name(name))?,
        })
    }

    fn render(&self) -> Value {
        json!({"policies": self.policies, "groups": self.groups.join(",")})
    }
}

impl Record for GroupMapping {
    const KIND: &'static str = "ldap group";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::named_view("mapping", "groups", name, [("policies", json!(self.policies))])
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Record for UserMapping {
    const KIND: &'static str = "ldap user";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        // A read joins the groups with commas, which a name can contain.
        let fields = [("policies", json!(self.policies)), ("groups", json!(self.groups))];
        history::named_view("mapping", "users", name, fields)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// A list field, normalized, sorted and without duplicates.
fn names(
    fields: &Fields,
    field: &'static str,
    normalize: impl Fn(&str) -> String,
) -> Result<Vec<String>, VaultError> {
    let names = fields.strings(field)?.unwrap_or_default();
    let names = names
        .iter()
        .map(|name| normalize(name.trim()))
        .filter(|name| !name.is_empty());
    let names: BTreeSet<String> = names.collect();
    let is_valid = |name: &String| name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control);
    if names.len() > ITEMS_MAX || !names.iter().all(is_valid) {
        let reason = format!(
            "it can have at most {ITEMS_MAX} names of {NAME_BYTES_MAX} bytes, without control characters"
        );
        return Err(VaultError::field(field, reason));
    }
    Ok(names.into_iter().collect())
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups =
        || RouteSpec::new("Lists the groups that have a mapping.").list(List, records::list::<GroupMapping>);
    let users =
        || RouteSpec::new("Lists the users who have a mapping.").list(List, records::list::<UserMapping>);
    vec![
        ("/auth-ldap/groups", groups()),
        ("/auth-ldap/groups/", groups()),
        (
            "/auth-ldap/groups/{*name}",
            route::<GroupMapping>("The policies of a group of the directory."),
        ),
        ("/auth-ldap/users", users()),
        ("/auth-ldap/users/", users()),
        (
            "/auth-ldap/users/{*name}",
            route::<UserMapping>("Additional policies and groups of a user of the directory."),
        ),
    ]
}

fn route<M: Mapping>(description: &'static str) -> RouteSpec {
    RouteSpec::new(description)
        .read(Info, read::<M>)
        .write(Put, write::<M>)
        .delete(Delete, delete::<M>)
        .fields(M::FIELDS)
}

/// The mount's configuration, and the name under which it stores the mapping in a path.
async fn resolve(call: &Call, name: &PathParameter) -> Result<(Arc<Config>, String), VaultError> {
    let config = Config::load(&call.app, &call.address.mounted).await?;
    let config = config.map(|config| config.record).unwrap_or_default();
    let name = config.mapping_name(name.as_str());
    if name.len() > NAME_BYTES_MAX {
        return Err(VaultError::field(
            "name",
            format!("it has more than {NAME_BYTES_MAX} bytes"),
        ));
    }
    Ok((config, name))
}

async fn read<M: Mapping>(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let mapping = records::audited_read::<M>(&call, &resolve(&call, &name).await?.1).await?;
    Ok(envelope::ok(&call.caller, &mapping.render()))
}

async fn write<M: Mapping>(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (fields, (config, name)) = (Fields::read(&body)?, resolve(&call, &name).await?);
    M::from_fields(&fields, &config)?;
    records::change(&call, &name, |_| M::from_fields(&fields, &config)).await?;
    let mut warnings = fields.warnings(M::FIELDS);
    warnings.extend(M::name_warning(&name));
    Ok(envelope::no_content(&call.caller, &warnings))
}

async fn delete<M: Mapping>(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let (_, stored_name) = resolve(&call, &name).await?;
    // A mapping from a time with `case_sensitive_names` is listed, so it must be possible to delete it.
    let is_leftover = stored_name != name.as_str()
        && find::<M>(&call.app, &call.address.mounted, name.as_str())
            .await?
            .is_some();
    records::delete::<M>(&call, if is_leftover { name.as_str() } else { &stored_name }).await
}

/// Reads a mapping from this node's state.
pub(crate) async fn find<R: Record>(
    app: &AppState,
    mounted: &LocatedMount,
    name: &str,
) -> Result<Option<Arc<R>>, OperationError> {
    if name.len() > NAME_BYTES_MAX {
        return Ok(None);
    }
    let name = format!("{}/{name}", mounted.mount.accessor);
    let lookup = app
        .operations
        .registry()
        .lookup::<R>(&mounted.namespace.home, &name, app.deadline());
    Ok(lookup.await?.record)
}
