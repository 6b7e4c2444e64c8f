//! Roles, and the routes below `identity/oidc/role`.

use crate::{
    ClaimsTemplate,
    keys::{self, KeyUser},
    name_from_path,
};
use conclave_api::{ApiResponse, AppState};
use conclave_catalog::registry::{Draft, HistoryView, Record, RecordLookup};
use conclave_cluster::model::Action::{Delete, Info, List, Put};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::random::random_characters;
use conclave_vault::{
    address::RequestTarget,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{
        Fields, Kind, Setting, Table,
        codec::{Millis, Text},
        field, setting,
    },
    history,
    listing::{LISTED_MAX, key_info_response, too_many_keys_error},
    logins::{into_operation_error, names::record_name, records},
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use tokio::time::Instant;

const DEFAULT_TTL_MS: u64 = 24 * 60 * 60 * 1_000;
const CLIENT_ID_ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const GENERATED_CLIENT_ID_BYTES: usize = 26;
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// What a token is for, and what it says.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Role {
    pub(crate) key: String,
    pub(crate) template: ClaimsTemplate,
    pub(crate) ttl_ms: u64,
    /// The audience. It is not a secret.
    pub(crate) client_id: String,
}

json_record!(
    Role,
    "identity token role",
    are_many: true,
    fn history_view(&self, record_name: &str) -> Option<HistoryView> {
        let (_, name) = record_name.split_once('/')?;
        let path = format!("identity/oidc/role/{name}");
        Some(history::view("role", name, path, SETTINGS.writable(self)))
    }
);

const SETTINGS: Table<Role> = Table::new(&[
    setting!(
        "key",
        Text,
        Role.key,
        "The key that signs the tokens, such as default. It must allow the role's client ID."
    )
    .required(),
    Setting::<Role>::new(
        field(
            "template",
            Kind::Text,
            r#"Further claims, as JSON or base64: {"groups": {{identity.entity.groups.names}}}"#,
        ),
        |role, fields, name| {
            if let Some(text) = fields.string(name)? {
                role.template = ClaimsTemplate::parse(&text)?;
            }
            Ok(())
        },
        |role| role.template.text().into(),
    ),
    setting!(
        "ttl",
        Millis,
        Role.ttl_ms,
        "How long a token is valid. At most the key's verification TTL."
    )
    .default_json("86400"),
    setting!(
        "client_id",
        Text,
        Role.client_id,
        "The tokens' audience (aud). Empty: a random one."
    ),
]);

impl Role {
    /// Looks up a role in this node's applied state.
    pub(crate) async fn lookup(
        app: &AppState,
        mount: &LocatedMount,
        name: &str,
    ) -> Result<RecordLookup<Self>, OperationError> {
        let (registry, name) = (
            app.operations.registry(),
            format!("{}/{name}", mount.mount.accessor),
        );
        Ok(registry
            .lookup(&mount.namespace.home, &name, app.deadline())
            .await?)
    }

    /// The role that a request leaves.
    fn updated(existing_role: Option<&Self>, fields: &Fields) -> Result<Self, VaultError> {
        let mut role = existing_role.cloned().unwrap_or_else(|| Self {
            ttl_ms: DEFAULT_TTL_MS,
            ..Self::default()
        });
        SETTINGS.update(&mut role, fields)?;
        if role.key.is_empty() {
            return Err(invalid("the key parameter is required"));
        }
        if role.client_id.len() > CLIENT_ID_BYTES_MAX || role.client_id.contains(char::is_control) {
            let reason =
                format!("it can have at most {CLIENT_ID_BYTES_MAX} bytes, and no control characters");
            return Err(VaultError::field("client_id", reason));
        }
        if role.client_id.is_empty() {
            role.client_id = random_characters(CLIENT_ID_ALPHABET, GENERATED_CLIENT_ID_BYTES).to_string();
        }
        Ok(role)
    }
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || RouteSpec::new("The roles of identity tokens.").list(List, list);
    let role = RouteSpec::new("A role, which sets the key, audience, TTL and claims of identity tokens.")
        .read(Info, read)
        .write(Put, write)
        .delete(Delete, delete)
        .fields(&SETTINGS.fields())
        .with_options(RouteOptions::with_existence_check(exists));
    vec![
        ("/identity/oidc/role", list()),
        ("/identity/oidc/role/", list()),
        ("/identity/oidc/role/{name}", role),
    ]
}

fn exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    async move {
        let name = target.rest().and_then(|rest| rest.strip_prefix("oidc/role/"));
        let (Some(mount), Some(name)) = (&target.mounted, name) else {
            return Ok(false);
        };
        app.cluster.read_barrier(deadline).await?;
        Ok(Role::lookup(app, mount, name).await?.record.is_some())
    }
    .boxed()
}

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("all identity token roles").await?;
    let pick = |name: &str, role: Arc<Role>| {
        let key_info = json!({"key": role.key, "client_id": role.client_id, "ttl": role.ttl_ms / 1_000});
        Some((name.split_once('/')?.1.to_owned(), key_info))
    };
    let (registry, accessor) = (
        call.app.operations.registry(),
        &call.address.mounted.mount.accessor,
    );
    let page = registry.page(
        call.namespace_path(),
        accessor,
        None,
        LISTED_MAX,
        pick,
        call.deadline(),
    );
    let page = page.await.map_err(OperationError::from)?;
    if page.has_more {
        return Err(too_many_keys_error());
    }
    key_info_response(&call, page.picked.into_iter().collect(), |names| {
        call.bearer.retain_visible(names)
    })
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let role = records::audited_read::<Role>(&call, name_from_path(&name)?).await?;
    Ok(envelope::ok(&call.caller, &SETTINGS.render(&role)))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    // A malformed request must not generate the default key.
    let mut requested = Role::default();
    SETTINGS.update(&mut requested, &fields)?;
    requested.template.require_support(&call).await?;
    keys::prepare(&call, &requested.key).await?;
    let updated = |existing_role: Option<&Role>| {
        if existing_role.is_none() && !call.bearer.may_create() {
            return Err(OperationError::Denied);
        }
        Role::updated(existing_role, &fields)
            .map(Some)
            .map_err(into_operation_error)
    };
    replace(&call, name, &updated).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&SETTINGS.fields()),
    ))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    replace(&call, name_from_path(&name)?, &|_| Ok(None)).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

type RoleChange<'a> = dyn Fn(Option<&Role>) -> Result<Option<Role>, OperationError> + Send + Sync + 'a;

/// Writes or deletes a role, together with its entry among its key's users.
async fn replace(call: &Call, name: &str, change: &RoleChange<'_>) -> Result<(), OperationError> {
    let (home, record_name) = (call.namespace_path(), record_name(&call.address, name));
    let edit = |draft: &mut Draft<'_>| {
        // A corrupt role can be overwritten.
        let existing_role = draft.get::<Role>(home, &record_name).ok().flatten();
        let role = change(existing_role.as_deref())?;
        let previous_key = existing_role.as_ref().map(|role| role.key.as_str());
        let next = role.as_ref().map(|role| (role.key.as_str(), role.ttl_ms));
        keys::set_user(
            draft,
            &call.address.mounted,
            KeyUser::Role(name),
            previous_key,
            next,
        )?;
        match &role {
            Some(role) => Ok(draft.put(home, &record_name, role)?),
            None => Ok(draft.delete::<Role>(home, &record_name)?),
        }
    };
    call.change(&format!("{} {record_name}", Role::KIND), edit).await
}
