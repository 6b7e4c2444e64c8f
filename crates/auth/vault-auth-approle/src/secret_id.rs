//! The stored form of a secret ID, which an application presents with its role ID. It is a child lease of its
//! role.

use super::role::{ROLE_NAME, Role};
use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_api::AppState;
use conclave_cluster::apply::RECORDED_GAPS;
use conclave_service::{
    leases::{Lease, LeaseContent},
    operations::Caller,
};
use conclave_types::credential;
use conclave_vault::{
    errors::{VaultError, invalid},
    fields::{
        Fields,
        codec::{Codec, Count, Millis},
    },
    logins::networks,
    routes::{Field, Kind, field},
    times,
};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The content of a secret ID's lease. Fields added later need a default.
#[derive(Serialize, Deserialize)]
pub(super) struct SecretId {
    /// Metadata that is copied to its tokens.
    pub(super) metadata: BTreeMap<String, String>,
    /// The networks from which it can log in. Empty means any.
    pub(super) bound_to: Vec<IpNet>,
    /// The networks from which its tokens can be used. Empty means the role's setting.
    pub(super) tokens_bound_to: Vec<IpNet>,
    /// 0 means that it is valid as long as its role exists.
    pub(super) ttl_ms: u64,
}

impl LeaseContent for SecretId {
    const KIND: &'static str = "secret-id";
}

/// Makes the caller's audit entries name the secret ID that it creates or logs in with. A node that knows the secret ID
/// has applied the state machine version of its creation, so if that entry names it, every login does.
pub(super) fn record_accessor(app: &AppState, caller: &mut Caller, accessor: &str) {
    if app.cluster.view().meta().rules_version >= RECORDED_GAPS {
        Arc::make_mut(caller.identity.get_or_insert_default()).secret_id_accessor = Some(accessor.to_owned());
    }
}

const METADATA: &str = "metadata";
const CIDR_LIST: &str = "cidr_list";
const TOKEN_BOUND_CIDRS: &str = "token_bound_cidrs";
const NUM_USES: &str = "num_uses";
const TTL: &str = "ttl";

/// The fields of a request that generates a secret ID.
pub(super) const FIELDS: [Field; 6] = [
    ROLE_NAME,
    field(
        METADATA,
        Kind::Text,
        "Metadata that is copied to its tokens: a JSON object in a string.",
    ),
    field(
        CIDR_LIST,
        Kind::Texts,
        "The networks from which the secret ID can log in.",
    ),
    field(
        TOKEN_BOUND_CIDRS,
        Kind::Texts,
        "The networks from which its tokens can be used.",
    ),
    field(
        NUM_USES,
        Kind::Integer,
        "How many logins it allows; at most the role's `secret_id_num_uses`.",
    ),
    field(
        TTL,
        Kind::Duration,
        "Its TTL; at most the role's `secret_id_ttl`.",
    ),
];

const METADATA_BYTES_MAX: usize = 16 * 1024;

/// A request to generate a secret ID.
pub(super) struct SecretIdRequest {
    metadata: BTreeMap<String, String>,
    bound_cidrs: Vec<IpNet>,
    token_bound_cidrs: Vec<IpNet>,
    uses: Option<u32>,
    ttl_ms: Option<u64>,
}

impl SecretIdRequest {
    pub(super) fn parse(fields: &Fields) -> Result<Self, VaultError> {
        Ok(Self {
            metadata: parse_metadata(&fields.string(METADATA)?.unwrap_or_default())?,
            bound_cidrs: networks::parse(fields, CIDR_LIST)?.unwrap_or_default(),
            token_bound_cidrs: networks::parse(fields, TOKEN_BOUND_CIDRS)?.unwrap_or_default(),
            uses: Count::parse(fields, NUM_USES)?,
            ttl_ms: Millis::parse(fields, TTL)?,
        })
    }

    /// Checks the request against the role's limits. Returns the secret ID and its number of uses, 0 for
    /// unlimited.
    pub(super) fn apply_role_limits(self, role: &Role) -> Result<(SecretId, u32), VaultError> {
        let uses = self.uses.unwrap_or(role.secret_id_uses);
        if exceeds(uses.into(), role.secret_id_uses.into()) {
            let reason = "num_uses cannot be higher than the role's secret_id_num_uses";
            return Err(VaultError::field(NUM_USES, reason));
        }
        let ttl_ms = self.ttl_ms.unwrap_or(role.secret_id_ttl_ms);
        if exceeds(ttl_ms, role.secret_id_ttl_ms) {
            return Err(VaultError::field(
                TTL,
                "ttl cannot be longer than the role's secret_id_ttl",
            ));
        }
        for (name, networks, role_networks) in [
            (CIDR_LIST, &self.bound_cidrs, &role.bound_to),
            (
                TOKEN_BOUND_CIDRS,
                &self.token_bound_cidrs,
                &role.parameters.bound_cidrs,
            ),
        ] {
            if !networks::are_within(networks, role_networks) {
                let reason = "it must be within the networks that the role is bound to";
                return Err(VaultError::field(name, reason));
            }
        }
        let secret_id = SecretId {
            metadata: self.metadata,
            bound_to: self.bound_cidrs,
            tokens_bound_to: self.token_bound_cidrs,
            ttl_ms,
        };
        Ok((secret_id, uses))
    }
}

/// Whether a requested value exceeds a limit, where 0 means unlimited.
fn exceeds(requested_value: u64, limit: u64) -> bool {
    limit > 0 && (requested_value == 0 || requested_value > limit)
}

/// Parses metadata: a JSON object in a string, or pairs such as `a=b,c=d`. Either may be in base64.
fn parse_metadata(text: &str) -> Result<BTreeMap<String, String>, VaultError> {
    let invalid_metadata = |reason: &str| Err(VaultError::field(METADATA, reason));
    if text.len() > METADATA_BYTES_MAX {
        return invalid_metadata("it has more than 16384 bytes");
    }
    let decoded_bytes = BASE64_STANDARD.decode(text.trim()).ok();
    let decoded_text = decoded_bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    let text = decoded_text.as_deref().unwrap_or(text).trim();
    if text.is_empty() {
        return Ok(BTreeMap::new());
    }
    let pairs = match serde_json::from_str::<BTreeMap<String, String>>(text) {
        Ok(pairs) => Some(pairs),
        Err(_) => {
            let pair = |pair: &str| {
                let (key, value) = pair.split_once('=')?;
                Some((key.trim().to_owned(), value.trim().to_owned()))
            };
            text.split(',').map(pair).collect()
        }
    };
    match pairs {
        None => {
            invalid_metadata("it must be a string that contains a JSON object of strings, or key=value pairs")
        }
        Some(pairs)
            if pairs
                .iter()
                .any(|(key, value)| key.is_empty() || value.is_empty()) =>
        {
            invalid_metadata("a key or a value is empty")
        }
        Some(pairs) => Ok(pairs),
    }
}

/// A secret ID as a lookup returns it.
#[derive(Serialize)]
pub(super) struct SecretIdView<'a> {
    cidr_list: Vec<String>,
    creation_time: String,
    expiration_time: String,
    last_updated_time: String,
    metadata: &'a BTreeMap<String, String>,
    secret_id_accessor: &'a str,
    secret_id_num_uses: u32,
    secret_id_ttl: u64,
    token_bound_cidrs: Vec<String>,
}

impl<'a> SecretIdView<'a> {
    pub(super) fn new(secret_id: &'a Lease<SecretId>) -> Self {
        let to_strings = |networks: &[IpNet]| networks.iter().map(ToString::to_string).collect();
        let (content, creation_time) = (&secret_id.content, times::format_time(secret_id.made_ms));
        let ends_ms = secret_id.ends_ms.filter(|_| content.ttl_ms > 0);
        Self {
            cidr_list: to_strings(&content.bound_to),
            creation_time: creation_time.clone(),
            // Go's zero time.
            expiration_time: ends_ms.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), times::format_time),
            last_updated_time: creation_time,
            metadata: &content.metadata,
            secret_id_accessor: &secret_id.handle,
            secret_id_num_uses: secret_id.uses_left.unwrap_or(0),
            secret_id_ttl: content.ttl_ms / 1_000,
            token_bound_cidrs: to_strings(&content.tokens_bound_to),
        }
    }
}

/// Reads the `secret_id` field of a request.
pub(super) fn parse_secret_id(fields: &Fields) -> Result<zeroize::Zeroizing<String>, VaultError> {
    let secret_id = fields.string("secret_id")?;
    let secret_id = secret_id.filter(|secret_id| !credential::trim(secret_id).is_empty());
    let secret_id = secret_id.ok_or_else(|| invalid("missing secret_id"))?;
    if secret_id.len() > SECRET_ID_BYTES_MAX {
        return Err(VaultError::field("secret_id", "it has more than 4096 bytes"));
    }
    Ok(credential::trim(&secret_id).to_owned().into())
}

const SECRET_ID_BYTES_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    fn build_secret_id(role: &Role, body: &str) -> Result<(SecretId, u32), VaultError> {
        SecretIdRequest::parse(&Fields::read(body.as_bytes())?)?.apply_role_limits(role)
    }

    fn role(body: &str) -> Role {
        let mut role = Role::new("id".to_owned(), "key".to_owned());
        let fields = Fields::read(body.as_bytes());
        let updated = fields.and_then(|fields| role.update(&fields, true));
        updated.unwrap_or_else(|error| panic!("{error:?}"));
        role
    }

    #[test]
    fn a_secret_id_stays_within_the_role_limits() {
        let body = r#"{"secret_id_num_uses":5,"secret_id_ttl":60,"secret_id_bound_cidrs":["10.0.0.0/8"],
            "token_bound_cidrs":["10.1.0.0/16"]}"#;
        let role = role(body);
        let (secret_id, uses) = build_secret_id(&role, "{}").unwrap_or_else(|error| panic!("{error:?}"));
        assert_eq!((secret_id.ttl_ms, uses), (60_000, 5));
        let narrower = r#"{"num_uses":1,"ttl":"30s","cidr_list":["10.2.0.0/16"],"token_bound_cidrs":"10.1.2.3",
            "metadata":"{\"team\":\"a\"}"}"#;
        let (secret_id, uses) = build_secret_id(&role, narrower).unwrap_or_else(|error| panic!("{error:?}"));
        assert_eq!(
            (secret_id.ttl_ms, uses, &*secret_id.metadata["team"]),
            (30_000, 1, "a")
        );
        for (name, values) in [
            (NUM_USES, &["0", "6", "-1", "\"many\""][..]),
            (TTL, &["0", "61", "-1", "\"long\""]),
            (CIDR_LIST, &["\"11.0.0.0/8\"", "\"0.0.0.0/0\"", "{}"]),
            (TOKEN_BOUND_CIDRS, &["\"10.2.0.0/16\""]),
            (METADATA, &["{}", "\"a\"", "\"a=\"", "\"[1]\""]),
        ] {
            for value in values {
                let rejected = build_secret_id(&role, &format!("{{{name:?}:{value}}}")).map(drop);
                assert!(
                    matches!(rejected, Err(VaultError::Field { name: named, .. }) if named == name),
                    "{name}: {value}: {rejected:?}"
                );
            }
        }
    }

    #[test]
    fn metadata_comes_in_several_forms() {
        let expected = BTreeMap::from([("a".to_owned(), "b".to_owned()), ("c".to_owned(), "d".to_owned())]);
        let object = r#"{"a":"b","c":"d"}"#;
        for text in [object, "a=b, c=d", &BASE64_STANDARD.encode(object)] {
            assert_eq!(parse_metadata(text).unwrap(), expected, "{text}");
        }
        assert!(parse_metadata("").unwrap().is_empty());
    }
}
