//! Handlers for device enrollment and certificate renewal. A device presents an auth key and a certificate
//! request, and keeps its private key. Enrollment is unauthenticated, so failed attempts are rate-limited per
//! address and the body limit is small.

use super::{
    call::{Call, Json, read_message},
    errors::NativeError,
};
use axum::{
    extract::{FromRequest, Request, State},
    http::request::Parts,
};
use conclave_api::{
    Answer, Edge,
    admission::{self, NotAdmitted},
    retry,
};
use conclave_cluster::model::Action;
use conclave_identity::Unidentified;
use conclave_pki::{RequestError, RequestedKey};
use conclave_proto::messages::{
    Authorities, ErrorCode, Join, JoinAnswer, MachineCertificate, OwnDevice, Renew,
};
use conclave_server::Arrival;
use conclave_service::{
    devices::{DeviceCertificate, Joined, Joining, NotJoined},
    operations::{Caller, Dialect, OperationError},
};
use conclave_types::grants::PrincipalKind;
use hyper::StatusCode;
use std::sync::Arc;
use zeroize::Zeroizing;

/// An unauthenticated request.
pub(super) struct AnonymousCall {
    edge: Arc<Edge>,
    parts: Parts,
    caller: Caller,
    body: Zeroizing<Vec<u8>>,
}

/// A request from an enrolled device. A device that awaits approval gets an error that tells it so, and can
/// retry.
pub(super) struct DeviceCall(Call);

/// The body limit of an unauthenticated request: about ten times the size of a key, a CSR and a name.
const ANONYMOUS_BODY_BYTES_MAX: usize = 16 << 10;

impl FromRequest<Arc<Edge>> for AnonymousCall {
    type Rejection = NativeError;

    async fn from_request(request: Request, edge: &Arc<Edge>) -> Result<Self, NativeError> {
        let (parts, _) = request.into_parts();
        let caller = admission::admit_anybody(edge, &parts, Dialect::Conclave, Action::Login)?;
        let limit_ms = edge.limits.body_timeout_ms;
        let reading = Arrival::of(&parts.extensions).read_body(ANONYMOUS_BODY_BYTES_MAX, limit_ms);
        Ok(Self {
            body: reading.await?,
            edge: edge.clone(),
            parts,
            caller,
        })
    }
}

impl FromRequest<Arc<Edge>> for DeviceCall {
    type Rejection = NativeError;

    async fn from_request(request: Request, edge: &Arc<Edge>) -> Result<Self, NativeError> {
        let (parts, _) = request.into_parts();
        let arrival = Arrival::of(&parts.extensions);
        let admitted = admission::admit(edge, &parts, Dialect::Conclave, Action::Login).await;
        if matches!(admitted, Err(NotAdmitted::UnknownDevice)) && is_unapproved(edge, arrival).await? {
            let message = "this device waits for approval; an operator must run `conclave devices approve`";
            return Err(NativeError::new(ErrorCode::Conflict, message));
        }
        let caller = admitted?;
        if caller.principal.kind() != PrincipalKind::Device {
            return Err(not_a_device());
        }
        Ok(Self(Call::of(edge, caller, arrival).await?))
    }
}

/// Returns the CA certificates that verify the nodes. They are public; a device checks them against a digest
/// that it was given.
pub(super) async fn authorities(State(edge): State<Arc<Edge>>, _: AnonymousCall) -> Json<Authorities> {
    Json(Authorities {
        authorities: edge.api_authorities.by_pem(),
    })
}

pub(super) async fn join(call: AnonymousCall) -> Result<Answer, NativeError> {
    let AnonymousCall {
        edge,
        parts,
        caller,
        body,
    } = &call;
    let request: Join = read_message(body)?;
    let public_key = requested(&request.csr)?;
    let from = caller.remote.ip();
    edge.guesses.allow(from)?;
    let joining = Joining {
        key: &request.key,
        public_key: &public_key,
        name: &request.name,
        kind: &request.kind,
    };
    match edge.devices.join(caller, joining, edge.deadline()).await {
        Ok(Joined::Admitted(certificate)) => {
            let answer = JoinAnswer::Joined(written(edge, certificate));
            Ok(Answer::json(StatusCode::OK, &answer))
        }
        Ok(Joined::Waiting { device }) => {
            let answer = JoinAnswer::Waiting { device };
            Ok(Answer::json(StatusCode::ACCEPTED, &answer).retry_after(retry::FOR_PEOPLE))
        }
        Err(NotJoined::Key) => {
            edge.guesses.count(from);
            // Called only to log and count the failure.
            let unknown = Err(Unidentified::TokenUnknown);
            let _ = admission::admit_as(edge, parts, unknown, Dialect::Conclave, Action::Login);
            Err(NativeError::new(
                ErrorCode::UnknownKey,
                why_unusable(&request.key),
            ))
        }
        Err(NotJoined::Used) => {
            let message = "the key was already used, by another device or with another key pair";
            Err(NativeError::new(ErrorCode::Conflict, message))
        }
        Err(NotJoined::Operation(OperationError::AlreadyExists)) => {
            let message = "another device has this name; choose a different one (the key was not used)";
            Err(NativeError::new(ErrorCode::Conflict, message))
        }
        Err(NotJoined::Operation(OperationError::Denied)) => {
            let message = "the approval of the device with this name was withdrawn; approve or delete that device \
                 (the key was not used)";
            Err(NativeError::new(ErrorCode::Conflict, message))
        }
        // Temporary: a client that retries joins once there is capacity.
        Err(full @ NotJoined::Full) => Err(NativeError::new(ErrorCode::Unavailable, full.to_string())),
        Err(NotJoined::Operation(error)) => Err(error.into()),
    }
}

/// Issues a new certificate to the device that authenticates with its current one.
pub(super) async fn renew(DeviceCall(call): DeviceCall) -> Result<Json<MachineCertificate>, NativeError> {
    let request: Renew = call.message()?;
    let public_key = requested(&request.csr)?;
    let deadline = call.edge.deadline();
    let renewing = call.edge.devices.renew(&call.caller, &public_key, deadline);
    Ok(Json(written(&call.edge, renewing.await?)))
}

/// Returns the calling device's record and the API's CAs. Not audited, because devices poll it to check their
/// enrollment.
pub(super) async fn own_device(DeviceCall(call): DeviceCall) -> Result<Json<OwnDevice>, NativeError> {
    let id = call.caller.principal.name();
    let device = call.edge.devices.own(id, call.edge.deadline()).await?;
    let device = device.ok_or(NotAdmitted::UnknownDevice)?;
    Ok(Json(OwnDevice {
        device: id.to_owned(),
        name: device.name.clone(),
        tags: device.tags.iter().map(ToString::to_string).collect(),
        authorities: call.edge.api_authorities.by_pem(),
    }))
}

/// Whether the rejected device only lacks approval. Anyone can present a forged certificate, so a negative
/// result counts as a failed authentication attempt.
async fn is_unapproved(edge: &Edge, arrival: &Arrival) -> Result<bool, OperationError> {
    let (connection, devices) = (&arrival.connection, &edge.devices);
    let Some(shown) = &connection.certificate else {
        return Ok(false);
    };
    let from = connection.remote.ip();
    edge.guesses.allow(from)?;
    let is_unapproved = devices
        .is_unapproved(shown.principal.name(), edge.deadline())
        .await?;
    if !is_unapproved {
        edge.guesses.count(from);
    }
    Ok(is_unapproved)
}

/// Why no device can join with a key. It looks only at the prefix, and so reveals nothing about which keys exist.
fn why_unusable(key: &str) -> String {
    let kind = if key.starts_with("tskey-client-") {
        "an OAuth client secret"
    } else if key.starts_with("tskey-api-") {
        "an API key"
    } else {
        return "no device can join with this key: it is unknown, expired or deleted".to_owned();
    };
    format!(
        "this is {kind}, and joining requires an auth key: create one with `conclave keys create` or \
         POST /api/v2/tailnet/-/keys"
    )
}

fn not_a_device() -> NativeError {
    NativeError::new(
        ErrorCode::Denied,
        "access denied: only an enrolled device can call this route",
    )
}

fn requested(csr: &str) -> Result<RequestedKey, NativeError> {
    RequestedKey::of_request(csr).map_err(|error: RequestError| {
        NativeError::new(
            ErrorCode::InvalidRequest,
            format!("invalid request: csr: {error}"),
        )
    })
}

fn written(edge: &Edge, certificate: DeviceCertificate) -> MachineCertificate {
    MachineCertificate {
        device: certificate.device,
        name: certificate.name,
        certificate: certificate.certificate_pem,
        expires_ms: certificate.expires_ms,
        authorities: edge.api_authorities.by_pem(),
    }
}
