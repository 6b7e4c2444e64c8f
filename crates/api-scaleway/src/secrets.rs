//! Handlers that create, read, update and delete secrets.

use super::{
    HandlerResult,
    address::SecretParam,
    argument::Reason,
    body::ScalewayBody,
    caller::Call,
    ephemeral::RESTORABLE_MS,
    errors::ScalewayError,
    responses::{self, Secret},
    secret_fields::{NewSecret, SecretFields},
};
use conclave_service::operations::{Change, Configuration, Configure, OperationError, SecretFacts, Seen};
use conclave_types::name::{Folder, FullName};

pub(super) async fn create(call: Call, fields: ScalewayBody) -> HandlerResult {
    let NewSecret { name, configuration } = NewSecret::read(&fields, &call.place)?;
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    match operations
        .create(&call.caller, &name, configuration, deadline)
        .await
    {
        Err(OperationError::AlreadyExists) => Err(taken(&call, &name, TAKE_ANOTHER).await),
        made => shown(&call, &made?),
    }
}

pub(super) async fn show(call: Call, secret: SecretParam) -> HandlerResult {
    shown(&call, &look(&call, secret).await?)
}

pub(super) async fn change(call: Call, secret: SecretParam, fields: ScalewayBody) -> HandlerResult {
    let said = SecretFields::read(&fields, &call.place)?;
    let configure = |present: &SecretFacts| said.apply(&call.place, present);
    match configured(&call, secret, &configure).await {
        Err(ScalewayError::Operation(OperationError::AlreadyExists)) => {
            let present = look(&call, secret).await?.secret;
            let name = configure(&present)?.name.unwrap_or(present.name);
            Err(taken(&call, &name, TAKE_ANOTHER).await)
        }
        answered => answered,
    }
}

/// Schedules the secret for deletion. It can be restored for seven days.
pub(super) async fn delete(call: Call, secret: SecretParam) -> HandlerResult {
    let change = Change::Remove {
        recoverable_ms: RESTORABLE_MS,
    };
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    match operations
        .change(&call.caller, secret.at(&call.place), change, deadline)
        .await
    {
        // A repeated deletion succeeds, so that a client can retry after a lost response.
        Ok(()) | Err(OperationError::Deleted) => Ok(responses::done()),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn restore(call: Call, secret: SecretParam) -> HandlerResult {
    match changed(&call, secret, Change::Restore).await {
        Err(ScalewayError::Operation(OperationError::AlreadyExists)) => {
            let name = look(&call, secret).await?.secret.name;
            Err(taken(&call, &name, "rename or delete that one first").await)
        }
        answered => answered,
    }
}

pub(super) async fn protect(call: Call, secret: SecretParam) -> HandlerResult {
    configured(&call, secret, &protecting(true)).await
}

pub(super) async fn unprotect(call: Call, secret: SecretParam) -> HandlerResult {
    configured(&call, secret, &protecting(false)).await
}

/// Adds a product to the secret's `used_by`. No product runs here, so that grants nothing.
pub(super) async fn add_owner(call: Call, secret: SecretParam, fields: ScalewayBody) -> HandlerResult {
    let product = product(&fields)?;
    let add = |present: &SecretFacts| {
        let mut wanted = Configuration::of(present);
        let used_by = &mut wanted.metadata.used_by;
        if let Some(product) = product.as_ref().filter(|product| !used_by.contains(product)) {
            if used_by.len() >= OWNERS_MAX {
                return Err(OperationError::Invalid(format!(
                    "a secret may have at most {OWNERS_MAX} owners"
                )));
            }
            used_by.push(product.clone());
        }
        Ok(wanted)
    };
    configured(&call, secret, &add).await?;
    Ok(responses::done())
}

const OWNERS_MAX: usize = 16;
const PRODUCT_BYTES_MAX: usize = 64;

/// The product that a request names. Any identifier is accepted, because the SDKs' list of products grows.
fn product(fields: &ScalewayBody) -> Result<Option<String>, ScalewayError> {
    const PRODUCT: &str = "product";
    let product = fields
        .text(PRODUCT)?
        .map(|product| product.to_string())
        .unwrap_or_default();
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if product.len() > PRODUCT_BYTES_MAX || !product.bytes().all(is_allowed) {
        let help = "must name a product, such as `edge_services` or `s2s_vpn`";
        return Err(Reason::Format.of(PRODUCT, help).into());
    }
    Ok(Some(product).filter(|product| !matches!(product.as_str(), "" | "unknown_product")))
}

fn protecting(protected: bool) -> impl Fn(&SecretFacts) -> Result<Configuration, OperationError> {
    move |present| {
        let mut wanted = Configuration::of(present);
        wanted.settings.protected = protected;
        Ok(wanted)
    }
}

/// Computes a secret's new configuration from its current one.
type ConfigurePresent<'a> = dyn Fn(&SecretFacts) -> Result<Configuration, OperationError> + Send + Sync + 'a;

async fn configured(call: &Call, secret: SecretParam, configure: &ConfigurePresent<'_>) -> HandlerResult {
    let configure = |present: Option<&SecretFacts>| configure(present.ok_or(OperationError::NotFound)?);
    let configure: &Configure<'_> = &configure;
    changed(call, secret, Change::Configure(configure)).await
}

async fn changed(call: &Call, secret: SecretParam, change: Change<'_>) -> HandlerResult {
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let target = secret.at(&call.place);
    let seen = operations
        .change_and_see(&call.caller, target, change, deadline)
        .await?;
    shown(call, &seen)
}

async fn look(call: &Call, secret: SecretParam) -> Result<Seen, OperationError> {
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    operations
        .look(&call.caller, secret.at(&call.place), deadline)
        .await
}

fn shown(call: &Call, seen: &Seen) -> HandlerResult {
    // A secret whose name this API cannot express does not exist for its clients.
    let secret = Secret::new(&call.place, seen.into()).ok_or(OperationError::NotFound)?;
    Ok(responses::one(&secret))
}

const TAKE_ANOTHER: &str = "choose another name or path, or add a version to that secret";

/// The error for a name that is taken. It includes the other secret's ID if the caller may see it.
async fn taken(call: &Call, name: &FullName, instead: &str) -> ScalewayError {
    let (operations, deadline) = (&call.edge.operations, call.edge.deadline());
    let seen = operations.look(&call.caller, name, deadline).await;
    let id = seen.map_or_else(
        |_| String::new(),
        |seen| responses::uuid(seen.secret.secret).to_string(),
    );
    let folder = Folder::of(&name.name).map_or_else(String::new, |(folder, _)| folder.to_string());
    let help = format!("the directory {folder} already has a secret with this name: {instead}");
    ScalewayError::Taken { id, help }
}
