//! `config/sts`: the role that the mount assumes in order to read another account's users and roles.

use crate::arn::{IamArn, is_account_id};
use conclave_api::{ApiResponse, AppState};
use conclave_aws_client::PrincipalKind;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::Action::{Delete, Info, List, Put};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::plaintext;
use conclave_vault::{
    address::RequestTarget,
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Fields, Table, codec::Text, setting},
    history,
    logins::{login_preconditions, records},
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// AWS's limit.
const EXTERNAL_ID_BYTES_MAX: usize = 1224;

#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AccountRole {
    pub(crate) arn: String,
    pub(crate) external_id: String,
}

const SETTINGS: Table<AccountRole> = Table::new(&[
    setting!(
        "sts_role",
        Text,
        AccountRole.arn,
        "The ARN of a role in that account that may call iam:GetRole and iam:GetUser."
    )
    .required(),
    setting!(
        "external_id",
        Text,
        AccountRole.external_id,
        "The external ID that the role's trust policy requires."
    )
    .omitted_if_empty(),
]);

impl Record for AccountRole {
    const KIND: &'static str = "aws sts role";
    const ARE_MANY: bool = true;

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        history::named_view("settings", "config/sts", name, SETTINGS.writable(self))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl AccountRole {
    pub(crate) async fn find(
        app: &AppState,
        mount: &LocatedMount,
        account: &str,
    ) -> Result<Option<Arc<Self>>, OperationError> {
        let name = format!("{}/{account}", mount.mount.accessor);
        let lookup = login_preconditions::find(app, &mount.namespace.home, name, app.deadline());
        Ok(lookup.await?.map(|login_record| login_record.record))
    }

    fn check(&self) -> Result<(), VaultError> {
        if self.arn.is_empty() {
            return Err(invalid("missing sts role"));
        }
        if !IamArn::parse(&self.arn).is_some_and(|arn| arn.kind == PrincipalKind::Role) {
            return Err(VaultError::field(
                "sts_role",
                "it must have the form arn:aws:iam::ACCOUNT:role/NAME",
            ));
        }
        if self.external_id.len() > EXTERNAL_ID_BYTES_MAX {
            return Err(VaultError::field(
                "external_id",
                format!("it has more than {EXTERNAL_ID_BYTES_MAX} bytes"),
            ));
        }
        Ok(())
    }
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || {
        RouteSpec::new("Lists the accounts that have a role to assume.")
            .list(List, records::list::<AccountRole>)
    };
    let account =
        RouteSpec::new("The role that the mount assumes in order to read this account's users and roles.")
            .read(Info, read)
            .write(Put, write)
            .delete(Delete, delete)
            .fields(&SETTINGS.fields())
            .with_options(RouteOptions::with_existence_check(exists));
    vec![
        ("/auth-aws/config/sts", list()),
        ("/auth-aws/config/sts/", list()),
        ("/auth-aws/config/sts/{account_id}", account),
    ]
}

fn exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    Box::pin(async move {
        let account = target.rest().and_then(|rest| rest.split('/').nth(2));
        let (Some(mount), Some(account)) = (&target.mounted, account) else {
            return Ok(false);
        };
        app.cluster.read_barrier(deadline).await?;
        Ok(AccountRole::find(app, mount, account).await?.is_some())
    })
}

fn account_from_path(account: &PathParameter) -> Result<&str, VaultError> {
    let account = Some(account.as_str()).filter(|account| is_account_id(account));
    account.ok_or_else(|| VaultError::field("account_id", "it must have 12 digits"))
}

async fn read(call: Call, account: PathParameter) -> Result<ApiResponse, VaultError> {
    let account = account_from_path(&account).map_err(|_| VaultError::Nothing)?;
    let role = records::audited_read::<AccountRole>(&call, account).await?;
    Ok(envelope::ok(&call.caller, &SETTINGS.render(&role)))
}

async fn write(call: Call, account: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let update = |existing_role: Option<&AccountRole>| {
        if existing_role.is_none() && !call.bearer.may_create() {
            return Err(OperationError::Denied.into());
        }
        let mut role = existing_role.cloned().unwrap_or_default();
        SETTINGS.update(&mut role, &fields)?;
        role.check().map(|()| role)
    };
    records::change(&call, account_from_path(&account)?, update).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&SETTINGS.fields()),
    ))
}

async fn delete(call: Call, account: PathParameter) -> Result<ApiResponse, VaultError> {
    records::delete::<AccountRole>(&call, account_from_path(&account)?).await
}
