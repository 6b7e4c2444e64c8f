//! `share/create`: wraps a value, and returns a link with the wrapping token.

use crate::{Api, TaskError};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_proto::{
    messages::ErrorCode,
    store::{Location, SecretValues},
    tasks::{
        SecretText,
        share::{
            CREATION_PATH, LINK_PATH, ShareRequest, ShareResult, SharedSecret, SharedValue, TTL_S_DEFAULT,
            TTL_S_MAX, VALUE_BYTES_MAX,
        },
    },
};
use conclave_types::{
    object::{Object, decode_json_string},
    plaintext::Plaintext,
};
use futures::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::json;
use zeroize::Zeroizing;

#[derive(Deserialize)]
struct WrappedResponse {
    wrap_info: WrapInfo,
}

#[derive(Deserialize)]
struct WrapInfo {
    token: SecretText,
    accessor: String,
    creation_time: String,
    ttl: u64,
}

pub fn create(api: Api, request: ShareRequest) -> BoxFuture<'static, Result<ShareResult, TaskError>> {
    async move {
        let ttl_s = request.ttl_s.unwrap_or(TTL_S_DEFAULT);
        if !(1..=TTL_S_MAX).contains(&ttl_s) {
            return Err(TaskError::invalid("a link lasts from 1 second to 7 days"));
        }
        let bytes = match (&request.value, &request.secret, request.is_base64) {
            (Some(value), None, false) => Zeroizing::new(value.as_str().as_bytes().to_vec()),
            (Some(value), None, true) => {
                let bytes = STANDARD.decode(value.as_str()).map(Zeroizing::new);
                bytes.map_err(|_| TaskError::invalid("value: it is not base64"))?
            }
            (None, Some(secret), false) => read(&api, secret).await?,
            _ => {
                return Err(TaskError::invalid(
                    "give either value, which can have is_base64, or secret",
                ));
            }
        };
        if !(1..=VALUE_BYTES_MAX).contains(&bytes.len()) {
            let message = format!(
                "a link holds 1 to {VALUE_BYTES_MAX} bytes, but the value has {}",
                bytes.len()
            );
            return Err(TaskError::invalid(message));
        }
        let text = str::from_utf8(&bytes).ok();
        let shared_value = SharedValue {
            value: text.map_or_else(
                || SecretText(Zeroizing::new(STANDARD.encode(&*bytes))),
                SecretText::new,
            ),
            is_base64: text.is_none(),
        };
        // The `default` policy allows wrapping only in the token's own namespace.
        let facts = api.facts();
        let wrapping_api = api.in_namespace(&facts.token_namespace).wrapping(ttl_s);
        let WrappedResponse { wrap_info } =
            wrapping_api.write(CREATION_PATH, &shared_value).await?.parse()?;
        let created = wrap_info.creation_time.parse::<Timestamp>();
        let created = created
            .map_err(|_| TaskError::new(ErrorCode::Internal, "a wrapping token has no creation time"))?;
        let link = [facts.origin.as_str(), LINK_PATH, wrap_info.token.as_str()].concat();
        let warning = "This node has no web console, so the link opens only with `conclave share open`.";
        Ok(ShareResult {
            link: SecretText(Zeroizing::new(link)),
            accessor: wrap_info.accessor,
            namespace: facts.token_namespace.clone(),
            expires_ms: created.as_millisecond().unsigned_abs() + wrap_info.ttl * 1_000,
            warnings: Vec::from_iter((!facts.serves_console).then(|| warning.to_owned())),
        })
    }
    .boxed()
}

/// Reads a secret or one of its fields, as `conclave get` prints it.
async fn read(api: &Api, secret: &SharedSecret) -> Result<Zeroizing<Vec<u8>>, TaskError> {
    let location = Location::new(Some(api.namespace()), secret.mount.as_deref());
    let request =
        json!({ "location": location, "secrets": [{ "name": secret.name, "version": secret.version }] });
    let values: SecretValues = api.native_post("store/get", &request).await?;
    let value = values.secrets.first().map_or(&[][..], |value| value.bytes());
    let Some(field) = &secret.field else {
        return Ok(Zeroizing::new(value.to_vec()));
    };
    let object = Object::of_value(&Plaintext::new(value.to_vec()));
    let json = object
        .field(field)
        .ok_or_else(|| TaskError::not_found(format!("the secret has no field {field:?}")))?;
    let text = decode_json_string(json);
    Ok(Zeroizing::new(
        text.as_ref()
            .map_or(json, |text| text.as_str())
            .as_bytes()
            .to_vec(),
    ))
}
