//! The routes that create, read, update and delete users.

use super::{authenticate, passwords::PasswordHash};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_service::operations::OperationError;
use conclave_types::plaintext;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{Reason, VaultError, invalid, rejected},
    fields::Fields,
    history,
    logins::{DeprecatedField, TokenParameters, list_users, names::name_from_path, records, reject_login},
    paths::PathParameter,
    routes::{Field, Kind, RouteOptions, RouteSpec, field},
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let list_route = || RouteSpec::new("Lists the users.").list(List, list_users::<User>);
    vec![
        ("/userpass/users", list_route()),
        ("/userpass/users/", list_route()),
        (
            "/userpass/users/{name}",
            RouteSpec::new("A user who logs in with a password.")
                .read(Info, read)
                .write(Put, write)
                .delete(Delete, delete)
                .fields(&user_fields())
                .with_options(RouteOptions::with_existence_check(records::exists::<User>)),
        ),
        (
            "/userpass/users/{name}/password",
            RouteSpec::new("Changes a user's password.")
                .write(Put, write_password)
                .fields(&[PASSWORD, PASSWORD_HASH]),
        ),
        (
            "/userpass/users/{name}/change-password",
            RouteSpec::new("Changes the password with which the caller logged in.")
                .write(Put, change_own_password)
                .fields(&[CURRENT_PASSWORD, PASSWORD])
                .with_options(RouteOptions::ANY_TOKEN_SPENDING_A_USE),
        ),
        (
            "/userpass/users/{name}/policies",
            RouteSpec::new("Replaces the policies of a user's tokens.")
                .write(Put, write_policies)
                .fields(&[
                    field("token_policies", Kind::Texts, "The names of the policies."),
                    field("policies", Kind::Texts, "Deprecated name of `token_policies`.")
                        .replaced_by("token_policies"),
                ]),
        ),
    ]
}

const PASSWORD: Field = field("password", Kind::Text, "The user's password.")
    .secret()
    .required();
const CURRENT_PASSWORD: Field = field("current_password", Kind::Text, "The password to replace.")
    .secret()
    .required();
const ALLOW_PASSWORD_CHANGE: Field = field(
    "allow_password_change",
    Kind::Flag,
    "Whether the user can change their own password without a policy for that.",
);
const PASSWORD_HASH: Field = field(
    "password_hash",
    Kind::Text,
    "The bcrypt hash of the password, instead of `password`.",
)
.secret();
/// The deprecated token field names that userpass accepts.
const DEPRECATED_FIELDS: [DeprecatedField; 4] = [
    DeprecatedField::BoundCidrs,
    DeprecatedField::MaxTtl,
    DeprecatedField::Policies,
    DeprecatedField::Ttl,
];

fn user_fields() -> Vec<Field> {
    let username = field("username", Kind::Text, "Not read: the path names the user.").informational();
    let mut fields = vec![PASSWORD, PASSWORD_HASH, ALLOW_PASSWORD_CHANGE, username];
    fields.extend(TokenParameters::fields(&DEPRECATED_FIELDS));
    fields
}

/// A stored user. Fields added later need a default.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct User {
    pub(super) password: PasswordHash,
    #[serde(default)]
    pub(super) parameters: TokenParameters,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    allows_password_change: bool,
}

impl Record for User {
    const KIND: &'static str = "userpass user";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = self
            .parameters
            .writable_with([(ALLOW_PASSWORD_CHANGE.name, self.allows_password_change.into())]);
        Some(history::named_view("user", "users", name, fields)?.with_secret(PASSWORD.name, &self.password))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let user = records::audited_read::<User>(&call, &name_from_path(&name)?).await?;
    let mut view = user.parameters.render();
    if user.allows_password_change {
        view.insert(ALLOW_PASSWORD_CHANGE.name, true.into());
    }
    if user.password.is_placeholder() {
        view.insert("password_set", false.into());
    }
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    TokenParameters::default().update(&fields, &DEPRECATED_FIELDS)?;
    TokenParameters::require_upgraded_nodes(&call, &fields).await?;
    let allows_change = fields.flag(ALLOW_PASSWORD_CHANGE.name)?;
    if allows_change == Some(true) {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let password = PasswordHash::from_request(&call.caller, &fields, call.deadline()).await?;
    let update = |stored_user: Option<&User>| {
        let mut user = match (stored_user, &password) {
            (Some(stored_user), None) => stored_user.clone(),
            (Some(stored_user), Some(password)) => User {
                password: password.clone(),
                ..stored_user.clone()
            },
            (None, Some(password)) => User {
                password: password.clone(),
                parameters: TokenParameters::default(),
                allows_password_change: false,
            },
            (None, None) => return Err(invalid("must provide either password or password_hash")),
        };
        user.allows_password_change = allows_change.unwrap_or(user.allows_password_change);
        user.parameters.update(&fields, &DEPRECATED_FIELDS)?;
        Ok(user)
    };
    records::change(&call, &name_from_path(&name)?, update).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&user_fields()),
    ))
}

async fn write_password(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let password = PasswordHash::from_request(&call.caller, &fields, call.deadline()).await?;
    let password = password.ok_or_else(|| invalid("must provide either password or password_hash"))?;
    let update = |stored_user: Option<&User>| {
        Ok(User {
            password: password.clone(),
            ..require_existing(stored_user)?.clone()
        })
    };
    records::change(&call, &name_from_path(&name)?, update).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Needs no policy, but the current password, so that a stolen token does not become a lasting login.
async fn change_own_password(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, address) = (name_from_path(&name)?, &call.address);
    let login = call
        .bearer
        .token
        .as_ref()
        .and_then(|token| token.content.role.as_ref());
    let is_own =
        login.is_some_and(|login| login.accessor == address.mounted.mount.accessor && login.name == name);
    let is_denied = ["password", "change-password"].iter().any(|route| {
        let path = format!("{}users/{name}/{route}", address.mount_path());
        call.bearer
            .acl()
            .is_some_and(|acl| acl.has_deny(&address.namespace.path, &path))
    });
    if !is_own || is_denied {
        return Err(reject_login(
            &call.app,
            &call.caller,
            address,
            &name,
            OperationError::Denied.into(),
        )
        .await);
    }
    let fields = Fields::read(&body)?;
    let current_password = fields
        .string(CURRENT_PASSWORD.name)?
        .filter(|password| !password.is_empty());
    let current_password = current_password.ok_or_else(|| invalid("missing current_password"))?;
    let password = fields
        .string(PASSWORD.name)?
        .filter(|password| !password.is_empty());
    let password = password.ok_or_else(|| invalid("missing password"))?;
    let user = authenticate(&call.app, &call.caller, address, &name, current_password).await?;
    let password = PasswordHash::of(&call.caller, password, call.deadline()).await?;
    let update = |stored_user: Option<&User>| {
        // An administrator's reset must not be undone with the password that it replaced.
        let stored_user = stored_user.filter(|stored_user| stored_user.password == user.record.password);
        let stored_user = stored_user.ok_or_else(|| invalid("the password has just been changed"))?;
        if !stored_user.allows_password_change {
            return Err(invalid(
                "only an administrator can change this password, or let you do so with allow_password_change=true",
            ));
        }
        Ok(User {
            password: password.clone(),
            ..stored_user.clone()
        })
    };
    records::change(&call, &name, update).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

async fn write_policies(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    TokenParameters::default().update_policies(&fields)?;
    let update = |stored_user: Option<&User>| {
        let mut user = require_existing(stored_user)?.clone();
        user.parameters.update_policies(&fields)?;
        Ok(user)
    };
    records::change(&call, &name_from_path(&name)?, update).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

async fn delete(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<User>(&call, &name_from_path(&name)?).await
}

fn require_existing(stored_user: Option<&User>) -> Result<&User, VaultError> {
    stored_user.ok_or_else(|| rejected(Reason::UserNotFound, "username does not exist"))
}
