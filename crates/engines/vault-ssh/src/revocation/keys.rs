//! Revokes a public key or a key ID. It has its own route, because it also locks out keys that the mount never certified.

use super::{
    entries::{ANY_ISSUER, revocation_of, revoke_covered_certificates},
    withheld_warning,
};
use crate::{
    format::{
        SshPublicKey,
        krl::{Entry, KeyForm},
    },
    issuers::{Issuers, id_of},
    responses::field_error,
};
use conclave_api::ApiResponse;
use conclave_certificates::{Batch, CertificateStore};
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
};
use serde_json::json;

const PUBLIC_KEY: Field = field("public_key", Kind::Text, "The key, as in its .pub file.");
const KEY_ID: Field = field(
    "key_id",
    Kind::Text,
    "The key ID that sshd logs, instead of a key.",
);
const ISSUER: Field = field(
    "issuer_ref",
    Kind::Text,
    "Limits key_id to one issuer. By default it applies to every CA.",
);
const FIELDS: [Field; 3] = [PUBLIC_KEY, KEY_ID, ISSUER];

pub(super) fn route() -> (&'static str, RouteSpec) {
    let route = RouteSpec::new("Adds a key or a key ID to the KRL, which revokes all its certificates.");
    (
        "/ssh/revoke-key",
        route.write(Action::Revoke, revoke).fields(&FIELDS),
    )
}

async fn revoke(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    call.require_version(CLUSTER_SETTINGS).await?;
    let fields = Fields::read(&body)?;
    let text = |field: Field| Ok::<_, VaultError>(fields.string(field.name)?.filter(|text| !text.is_empty()));
    let store = CertificateStore::new(&call.app, &call.address.mounted);
    let snapshot = store.snapshot().await?;
    let (issuers, _) = Issuers::load(&call.app, &call.address.mounted).await?;
    let (issuer, entry) = match (text(PUBLIC_KEY)?, text(KEY_ID)?, text(ISSUER)?) {
        (Some(line), None, None) => {
            let key = SshPublicKey::parse(&line).map_err(field_error(PUBLIC_KEY.name))?;
            if issuers.find(&id_of(&key)).is_some() {
                return Err(invalid(
                    "it is the key of an issuer; `conclave ssh issuer destroy` revokes that",
                ));
            }
            (ANY_ISSUER, Entry::Key(KeyForm::Blob, key.blob().to_vec()))
        }
        (None, Some(key_id), reference) => {
            let issuer = reference
                .map(|reference| issuers.require(&reference))
                .transpose()?;
            let issuer = issuer.map_or(ANY_ISSUER, |issuer| issuer.id.as_str());
            (issuer, Entry::KeyId(key_id.as_bytes().to_vec()))
        }
        _ => {
            return Err(invalid(
                "set either public_key or key_id; issuer_ref belongs to key_id",
            ));
        }
    };
    if !entry.is_valid() {
        return Err(invalid("the key or key ID is too long, or has a NUL character"));
    }
    let revocation = revocation_of(&snapshot, issuer, &entry)?;
    store.revoke(&call.caller, revocation, Batch::default()).await?;
    let count = revoke_covered_certificates(&call).await?;
    let mut warnings = fields.warnings(&FIELDS);
    warnings.extend(withheld_warning(&call).await?);
    let view = json!({ "revoked_certificates": count });
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}
