//! The policies of teams and users: `map/teams/NAME` and `map/users/NAME`. Names are case-insensitive.

use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action;
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    address::RequestTarget,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields},
    history,
    logins::{login_preconditions, records},
    paths::PathParameter,
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::marker::PhantomData;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// As in Vault, the mapping with this name applies to every login.
const DEFAULT_NAME: &str = "default";
const NAME_BYTES_MAX: usize = 255;
const VALUE: &str = "value";
const VALUE_BYTES_MAX: usize = 16 * 1024;
const FIELDS: &[Field] = &[
    field(
        VALUE,
        Kind::Text,
        "The names of the policies, separated by commas.",
    ),
    field("key", Kind::Text, "Not read: the path has the name.").informational(),
];

/// Teams or users.
pub(crate) trait Subjects: Send + Sync + 'static {
    const RECORD_KIND: &'static str;
    /// The list without and with a slash, and one mapping.
    const ROUTES: [&'static str; 3];
    const DESCRIPTION: &'static str;
}

pub(crate) enum Teams {}

impl Subjects for Teams {
    const RECORD_KIND: &'static str = "github team mapping";
    const ROUTES: [&'static str; 3] = [
        "/github/map/teams",
        "/github/map/teams/",
        "/github/map/teams/{key}",
    ];
    const DESCRIPTION: &'static str =
        "The policies of a team, by its slug or name. Those of `default` apply to everyone.";
}

pub(crate) enum Users {}

impl Subjects for Users {
    const RECORD_KIND: &'static str = "github user mapping";
    const ROUTES: [&'static str; 3] = [
        "/github/map/users",
        "/github/map/users/",
        "/github/map/users/{key}",
    ];
    const DESCRIPTION: &'static str = "The policies of a user. Those of `default` apply to everyone.";
}

/// A stored mapping. Both fields are as they were written, because Terraform compares them.
#[derive(Serialize, Deserialize)]
pub(crate) struct Mapping<S> {
    key: String,
    value: String,
    #[serde(skip)]
    subjects: PhantomData<S>,
}

impl<S: Subjects> Record for Mapping<S> {
    const KIND: &'static str = S::RECORD_KIND;
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let directory = S::ROUTES[0].trim_start_matches("/github/");
        history::named_view("mapping", directory, name, [(VALUE, json!(self.value))])
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl<S> Mapping<S> {
    pub(crate) fn policies(&self) -> Vec<String> {
        let names = self.value.split(',').map(str::trim);
        names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }
}

/// Whether a mapping or an organization can have this name.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// The policies of these names and of `default`, from this node's applied state.
pub(crate) async fn policies<S: Subjects>(
    app: &AppState,
    located_mount: &LocatedMount,
    names: &[String],
) -> Result<Vec<String>, OperationError> {
    let (registry, deadline, mut policies) = (app.operations.registry(), app.deadline(), Vec::new());
    for name in names
        .iter()
        .map(String::as_str)
        .filter(|name| is_valid_name(name))
        .chain([DEFAULT_NAME])
    {
        let record_name = format!("{}/{}", located_mount.mount.accessor, name.to_ascii_lowercase());
        let lookup = registry.lookup::<Mapping<S>>(&located_mount.namespace.home, &record_name, deadline);
        policies.extend(lookup.await?.record.iter().flat_map(|mapping| mapping.policies()));
    }
    Ok(policies)
}

pub(crate) fn routes<S: Subjects>() -> [(&'static str, RouteSpec); 3] {
    let list_spec = || {
        let spec = RouteSpec::new("Lists the names that have a mapping.");
        spec.list(Action::List, records::list::<Mapping<S>>)
            .read(Action::List, list_by_get::<S>)
    };
    let mapping_spec = RouteSpec::new(S::DESCRIPTION)
        .read(Action::Info, read::<S>)
        .write(Action::Put, write::<S>)
        .delete(Action::Delete, delete::<S>)
        .fields(FIELDS)
        .with_options(RouteOptions::with_existence_check(exists::<S>));
    let [list, directory, mapping] = S::ROUTES;
    [
        (list, list_spec()),
        (directory, list_spec()),
        (mapping, mapping_spec),
    ]
}

fn exists<'a, S: Subjects>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    Box::pin(async move {
        let (Some(located_mount), Some((_, name))) = (&target.mounted, target.path.rsplit_once('/')) else {
            return Ok(false);
        };
        let name = format!("{}/{}", located_mount.mount.accessor, name.to_ascii_lowercase());
        let lookup = login_preconditions::find_after_barrier::<Mapping<S>>(
            app,
            &target.namespace.home,
            name,
            deadline,
        );
        Ok(lookup.await?.is_some())
    })
}

fn stored_name(key: &PathParameter) -> Result<String, VaultError> {
    if !is_valid_name(key.as_str()) {
        return Err(invalid(format!(
            "a mapping's name must have up to {NAME_BYTES_MAX} letters, digits, `-` and `_`; for a team, use its slug"
        )));
    }
    Ok(key.as_str().to_ascii_lowercase())
}

/// Unlike a `LIST`, it returns no 404 for an empty list, as in Vault.
async fn list_by_get<S: Subjects>(call: Call) -> Result<ApiResponse, VaultError> {
    let caller = call.caller.clone();
    match records::list::<Mapping<S>>(call).await {
        Err(VaultError::Nothing) => Ok(envelope::ok(&caller, &json!({}))),
        response => response,
    }
}

async fn read<S: Subjects>(call: Call, key: PathParameter) -> Result<ApiResponse, VaultError> {
    let view = match records::audited_read::<Mapping<S>>(&call, &stored_name(&key)?).await {
        Ok(mapping) => json!(*mapping),
        // Vault returns no 404 here.
        Err(VaultError::Nothing) => Value::Null,
        Err(error) => return Err(error),
    };
    Ok(envelope::ok(&call.caller, &view))
}

async fn write<S: Subjects>(call: Call, key: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let value = fields.string(VALUE)?.unwrap_or_default();
    if value.len() > VALUE_BYTES_MAX {
        return Err(VaultError::field(
            VALUE,
            format!("it has more than {VALUE_BYTES_MAX} bytes"),
        ));
    }
    let update = |stored_mapping: Option<&Mapping<S>>| {
        if stored_mapping.is_none() && !call.bearer.may_create() {
            return Err(OperationError::Denied.into());
        }
        Ok(Mapping {
            key: key.as_str().to_owned(),
            value: value.to_string(),
            subjects: PhantomData,
        })
    };
    records::change(&call, &stored_name(&key)?, update).await?;
    Ok(envelope::no_content(&call.caller, &fields.warnings(FIELDS)))
}

async fn delete<S: Subjects>(call: Call, key: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<Mapping<S>>(&call, &stored_name(&key)?).await
}
