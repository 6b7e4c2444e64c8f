//! Handlers that create, read, update and delete secrets.

use super::{
    HandlerResult,
    argument::Reason,
    body::ScalewayBody,
    caller::Call,
    ephemeral::RESTORABLE_MS,
    errors::ScalewayError,
    path_params::SecretParam,
    responses::{self, Secret},
    secret_fields::{NewSecret, SecretFields},
};
use conclave_service::operations::{
    Change, ConfigureSecretFn, OperationError, SecretConfiguration, SecretDetails, SecretFacts,
};
use conclave_types::name::{Folder, FullName};

pub(super) async fn create(mut call: Call, fields: ScalewayBody) -> HandlerResult {
    if call.lacks_mount() {
        // A region's first secret creates its mount, but a request that is rejected must change nothing.
        let NewSecret { name, configuration } = NewSecret::parse(&fields, &call.location)?;
        let (operations, deadline) = (&call.app.operations, call.app.deadline());
        operations
            .check_creation(&call.caller, &name, configuration, deadline)
            .await?;
        call = Box::pin(call.with_mount()).await?;
    }
    let NewSecret { name, configuration } = NewSecret::parse(&fields, &call.location)?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    match operations
        .create(&call.caller, &name, configuration, deadline)
        .await
    {
        Err(OperationError::AlreadyExists) => Err(name_taken_error(&call, &name, NAME_TAKEN_HELP).await),
        details => secret_response(&call, &details?),
    }
}

pub(super) async fn show(call: Call, secret: SecretParam) -> HandlerResult {
    secret_response(&call, &read_metadata(&call, secret).await?)
}

pub(super) async fn update(call: Call, secret: SecretParam, fields: ScalewayBody) -> HandlerResult {
    let secret_fields = SecretFields::parse(&fields, &call.location)?;
    let configure = |current: &SecretFacts| secret_fields.apply(&call.location, current);
    match configure_secret(&call, secret, &configure).await {
        Err(ScalewayError::Operation(OperationError::AlreadyExists)) => {
            let current = read_metadata(&call, secret).await?.secret;
            let name = configure(&current)?.name.unwrap_or(current.name);
            Err(name_taken_error(&call, &name, NAME_TAKEN_HELP).await)
        }
        response => response,
    }
}

/// Schedules the secret for deletion. It can be restored for seven days.
pub(super) async fn delete(call: Call, secret: SecretParam) -> HandlerResult {
    let change = Change::Remove {
        recoverable_ms: RESTORABLE_MS,
    };
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    match operations
        .change(&call.caller, secret.target(&call.location), change, deadline)
        .await
    {
        // A repeated deletion succeeds, so that a client can retry after a lost response.
        Ok(()) | Err(OperationError::Deleted) => Ok(responses::no_content()),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn restore(call: Call, secret: SecretParam) -> HandlerResult {
    match apply_change(&call, secret, Change::Restore).await {
        Err(ScalewayError::Operation(OperationError::AlreadyExists)) => {
            let name = read_metadata(&call, secret).await?.secret.name;
            Err(name_taken_error(&call, &name, "rename or delete that one first").await)
        }
        response => response,
    }
}

pub(super) async fn protect(call: Call, secret: SecretParam) -> HandlerResult {
    configure_secret(&call, secret, &set_protected(true)).await
}

pub(super) async fn unprotect(call: Call, secret: SecretParam) -> HandlerResult {
    configure_secret(&call, secret, &set_protected(false)).await
}

/// Adds a product to the secret's `used_by`. No product runs here, so that grants nothing.
pub(super) async fn add_owner(call: Call, secret: SecretParam, fields: ScalewayBody) -> HandlerResult {
    let product = product(&fields)?;
    let add = |current: &SecretFacts| {
        let mut configuration = SecretConfiguration::of(current);
        let products = &mut configuration.metadata.used_by;
        if let Some(product) = product.as_ref().filter(|product| !products.contains(product)) {
            if products.len() >= OWNERS_MAX {
                return Err(OperationError::Invalid(format!(
                    "a secret may have at most {OWNERS_MAX} owners"
                )));
            }
            products.push(product.clone());
        }
        Ok(configuration)
    };
    configure_secret(&call, secret, &add).await?;
    Ok(responses::no_content())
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
        return Err(Reason::Format.error(PRODUCT, help).into());
    }
    Ok(Some(product).filter(|product| !matches!(product.as_str(), "" | "unknown_product")))
}

fn set_protected(is_protected: bool) -> impl Fn(&SecretFacts) -> Result<SecretConfiguration, OperationError> {
    move |current| {
        let mut configuration = SecretConfiguration::of(current);
        configuration.settings.protected = is_protected;
        Ok(configuration)
    }
}

/// Computes a secret's new configuration from its current one.
type ConfigureFn<'a> = dyn Fn(&SecretFacts) -> Result<SecretConfiguration, OperationError> + Send + Sync + 'a;

async fn configure_secret(call: &Call, secret: SecretParam, configure: &ConfigureFn<'_>) -> HandlerResult {
    let configure = |current: Option<&SecretFacts>| configure(current.ok_or(OperationError::NotFound)?);
    let configure: &ConfigureSecretFn<'_> = &configure;
    apply_change(call, secret, Change::Configure(configure)).await
}

async fn apply_change(call: &Call, secret: SecretParam, change: Change<'_>) -> HandlerResult {
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let target = secret.target(&call.location);
    let details = operations
        .change_and_see(&call.caller, target, change, deadline)
        .await?;
    secret_response(call, &details)
}

async fn read_metadata(call: &Call, secret: SecretParam) -> Result<SecretDetails, OperationError> {
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    operations
        .describe(&call.caller, secret.target(&call.location), deadline)
        .await
}

fn secret_response(call: &Call, details: &SecretDetails) -> HandlerResult {
    // A secret whose name this API cannot express does not exist for its clients.
    let secret = Secret::new(&call.location, details.into()).ok_or(OperationError::NotFound)?;
    Ok(responses::json_response(&secret))
}

const NAME_TAKEN_HELP: &str = "choose another name or path, or add a version to that secret";

/// The error for a name that is taken. It includes the other secret's ID if the caller may see it.
async fn name_taken_error(call: &Call, name: &FullName, advice: &str) -> ScalewayError {
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let details = operations.describe(&call.caller, name, deadline).await;
    let id = details.map_or_else(
        |_| String::new(),
        |details| responses::uuid(details.secret.secret).to_string(),
    );
    let folder = Folder::of(&name.name).map_or_else(String::new, |(folder, _)| folder.to_string());
    let help = format!("the directory {folder} already has a secret with this name: {advice}");
    ScalewayError::Taken { id, help }
}
