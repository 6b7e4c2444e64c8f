//! Handlers that list, read, authorize, tag and delete devices.

use super::{HandlerResult, caller::Call, errors::TailscaleError, fields::TailscaleBody};
use conclave_api::{ApiResponse, query::Query, state_time};
use conclave_proto::tailnet_permissions::{Access, Scope};
use conclave_service::devices::{Device, KnownDevice};
use conclave_types::name::Tags;
use hyper::StatusCode;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A device in a response. The fields that describe Tailscale's network are always empty.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeviceView<'a> {
    id: &'a str,
    node_id: &'a str,
    name: &'a str,
    hostname: &'a str,
    os: &'a str,
    user: &'a str,
    tags: &'a Tags,
    authorized: bool,
    is_ephemeral: bool,
    created: String,
    /// The expiry of its certificate. Empty while the device awaits approval.
    expires: String,
    addresses: [&'a str; 0],
    client_version: &'a str,
    update_available: bool,
    key_expiry_disabled: bool,
    is_external: bool,
    blocks_incoming_connections: bool,
    machine_key: &'a str,
    node_key: &'a str,
    tailnet_lock_error: &'a str,
    tailnet_lock_key: &'a str,
}

/// The number of devices that a listing reads per page.
const PAGE_SIZE: usize = 1_024;

/// Lists the devices that match the query.
pub(super) async fn list(call: Call, query: Query) -> HandlerResult {
    call.require(Scope::Devices, Access::Read).await?;
    let filter = DeviceFilter::parse(&query)?;
    let devices = &call.app.devices;
    let _permit = devices.begin_listing(&call.caller, call.app.deadline()).await?;
    let (mut body, mut after) = (b"{\"devices\":[".to_vec(), None::<String>);
    loop {
        let filter = filter.clone();
        let is_match = move |id: &str, device: &Device| filter.matches(id, device);
        let page = devices
            // Each page gets a new deadline, because 100,000 devices take longer than one request timeout.
            .list_page(after.as_deref(), PAGE_SIZE, is_match, call.app.deadline())
            .await?;
        for device in &page.devices {
            if !body.ends_with(b"[") {
                body.push(b',');
            }
            serde_json::to_writer(&mut body, &device_view(device))
                .expect("a device always serializes to JSON");
        }
        if !page.has_more {
            break;
        }
        after = page
            .devices
            .last()
            .map(|known_device| known_device.device.name.clone());
    }
    body.extend_from_slice(b"]}");
    Ok(ApiResponse::json_bytes(StatusCode::OK, Zeroizing::new(body)))
}

pub(super) async fn show(call: Call) -> HandlerResult {
    call.require(Scope::Devices, Access::Read).await?;
    let (devices, deadline) = (&call.app.devices, call.app.deadline());
    let device = devices.find(&call.caller, device_id(&call)?, deadline).await?;
    Ok(ApiResponse::json(StatusCode::OK, &device_view(&device)))
}

/// Deletes a device. After the response, every node rejects it.
pub(super) async fn delete(call: Call) -> HandlerResult {
    call.require(Scope::Devices, Access::Write).await?;
    let (devices, deadline) = (&call.app.devices, call.app.deadline());
    devices.delete(&call.caller, device_id(&call)?, deadline).await?;
    Ok(empty_response())
}

/// Gives or withdraws a device's approval.
pub(super) async fn authorize(call: Call, body: TailscaleBody) -> HandlerResult {
    call.require(Scope::Devices, Access::Write).await?;
    if !body.has("authorized") {
        return Err(TailscaleError::invalid(
            "authorized",
            "is required: true or false",
        ));
    }
    let is_authorized = body.flag("authorized")?;
    let (devices, deadline) = (&call.app.devices, call.app.deadline());
    devices
        .approve(&call.caller, device_id(&call)?, is_authorized, deadline)
        .await?;
    Ok(empty_response())
}

/// Replaces a device's tags.
pub(super) async fn set_tags(call: Call, body: TailscaleBody) -> HandlerResult {
    call.require(Scope::Devices, Access::Write).await?;
    if !body.has("tags") {
        return Err(TailscaleError::invalid(
            "tags",
            "is required; an empty list removes all tags",
        ));
    }
    let tags = body.tags("tags")?;
    if !call.key_holder.may_tag(&tags) {
        let audit_detail = "the machine has to be given tags, and none but those of whoever tags it";
        let message = "the device must get at least one tag, and only tags that the caller has";
        return Err(call.deny(audit_detail, message).await);
    }
    let (devices, deadline) = (&call.app.devices, call.app.deadline());
    devices
        .set_tags(&call.caller, device_id(&call)?, &tags, deadline)
        .await?;
    Ok(empty_response())
}

/// The device ID in the path. A malformed one is not found, without a lookup.
fn device_id(call: &Call) -> Result<&str, TailscaleError> {
    let id = Some(call.path_parameter("device")).filter(|id| Device::is_id(id));
    id.ok_or(TailscaleError::NotFound("device"))
}

fn empty_response() -> ApiResponse {
    ApiResponse::json(StatusCode::OK, &json!({}))
}

fn device_view(KnownDevice { id, device }: &KnownDevice) -> DeviceView<'_> {
    DeviceView {
        id,
        node_id: id,
        name: &device.name,
        hostname: &device.name,
        os: &device.kind,
        user: device.owner.as_deref().unwrap_or_default(),
        tags: &device.tags,
        authorized: device.is_authorized(),
        is_ephemeral: device.is_ephemeral,
        created: state_time::rfc3339_seconds(device.made_ms),
        expires: device
            .expires_ms
            .map_or_else(String::new, state_time::rfc3339_seconds),
        addresses: [],
        client_version: "",
        update_available: false,
        key_expiry_disabled: false,
        is_external: false,
        blocks_incoming_connections: false,
        machine_key: "",
        node_key: "",
        tailnet_lock_error: "",
        tailnet_lock_key: "",
    }
}

/// A listing's filter. A device must match one of the values of every named field.
#[derive(Clone, Default)]
struct DeviceFilter(BTreeMap<FilterField, Vec<String>>);

/// The fields that a listing can filter by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FilterField {
    Id,
    Name,
    Os,
    User,
    Tags,
    Authorized,
    IsEphemeral,
}

impl DeviceFilter {
    fn parse(query: &Query) -> Result<Self, TailscaleError> {
        let mut values_by_field = BTreeMap::<_, Vec<String>>::new();
        for (name, value) in query.pairs() {
            let field = match name {
                // Responses always contain all fields.
                "fields" => continue,
                "id" | "nodeId" => FilterField::Id,
                "name" | "hostname" => FilterField::Name,
                "os" => FilterField::Os,
                "user" => FilterField::User,
                "tags" => FilterField::Tags,
                "authorized" => FilterField::Authorized,
                "isEphemeral" => FilterField::IsEphemeral,
                // Ignoring an unknown filter would return too many devices, and the client may go on to
                // delete them.
                _ => {
                    let help = "devices can be filtered only by nodeId, hostname, os, user, tags, authorized and \
                         isEphemeral";
                    return Err(TailscaleError::invalid("query", help));
                }
            };
            values_by_field.entry(field).or_default().push(value.to_owned());
        }
        Ok(Self(values_by_field))
    }

    fn matches(&self, id: &str, device: &Device) -> bool {
        self.0.iter().all(|(field, values)| {
            let has_value = |text: &str| values.iter().any(|value| value == text);
            match field {
                FilterField::Id => has_value(id),
                FilterField::Name => values
                    .iter()
                    .any(|value| value.eq_ignore_ascii_case(&device.name)),
                FilterField::Os => has_value(&device.kind),
                FilterField::User => has_value(device.owner.as_deref().unwrap_or_default()),
                FilterField::Tags => device.tags.iter().any(|tag| has_value(tag.as_str())),
                FilterField::Authorized => has_value(if device.is_authorized() { "true" } else { "false" }),
                FilterField::IsEphemeral => has_value(if device.is_ephemeral { "true" } else { "false" }),
            }
        })
    }
}
