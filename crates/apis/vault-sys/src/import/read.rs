//! `sys/import/read-secrets`: reads the states and values of many secrets, with the operations of the KV routes. Each read
//! has its own audit entry. They run concurrently, so they share Raft entries.

use super::find_kv_mount;
use conclave_api::ApiResponse;
use conclave_cluster::{
    command::VersionRef,
    model::{Action, Version},
};
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::{OperationError, SecretDetails},
};
use conclave_types::{
    name::{FullName, SecretName},
    object::Object,
};
use conclave_vault::{
    body::Body,
    call::Call,
    envelope::{self, RawObject, deletion_time, is_destroyed},
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    routes::RouteSpec,
    times,
};
use futures::{FutureExt, StreamExt, stream};
use serde::{Deserialize, Serialize, Serializer};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};
use tokio::time::Instant;

pub(super) fn route() -> RouteSpec {
    RouteSpec::new("Reads the version states and values of several secrets. Each read is audited separately.")
        .write(Action::Get, read)
        .fields(&FIELDS)
}

const MOUNT: &str = "mount";
const SECRETS: &str = "secrets";
const FIELDS: [Field; 2] = [
    field(MOUNT, Kind::Text, "The path of a KV mount."),
    field(
        SECRETS,
        Kind::Any,
        "Objects with the name of a `secret`, and the `versions` whose values to return. 0 is the current one.",
    ),
];
const SECRETS_MAX: usize = 128;
const VERSIONS_MAX: usize = 16;
const CONCURRENT_SECRETS_MAX: usize = 32;
/// The size of all results together.
const RESULTS_BYTES_MAX: usize = 4 << 20;
/// The estimated size of one [`VersionState`] in a response.
const VERSION_STATE_BYTES: usize = 128;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item {
    secret: String,
    #[serde(default)]
    versions: Vec<u32>,
}

#[derive(Serialize)]
struct Response {
    results: Vec<ItemResult>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum ItemResult {
    Read {
        /// `None` in a KV v1 mount.
        metadata: Option<Metadata>,
        #[serde(serialize_with = "serialize_objects")]
        values: Vec<Object>,
    },
    Failed {
        error: String,
    },
}

/// The fields of `metadata/` that decide what a read returns.
#[derive(Serialize)]
struct Metadata {
    current_version: u32,
    versions: BTreeMap<u32, VersionState>,
}

#[derive(Serialize)]
struct VersionState {
    created_time: String,
    deletion_time: String,
    destroyed: bool,
}

/// What the reads of one request share.
struct BatchReader<'a> {
    call: &'a Call,
    mount: &'a LocatedMount,
    results_bytes: AtomicUsize,
}

async fn read(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let required = |name| VaultError::field(name, "it is required");
    let mount = fields.string(MOUNT)?.ok_or_else(|| required(MOUNT))?;
    let items: Vec<Item> = fields
        .deserialized(SECRETS, "a list of objects with `secret` and `versions`")?
        .ok_or_else(|| required(SECRETS))?;
    if items.len() > SECRETS_MAX || items.iter().any(|item| item.versions.len() > VERSIONS_MAX) {
        let reason = format!("it may have {SECRETS_MAX} items with {VERSIONS_MAX} versions each");
        return Err(VaultError::field(SECRETS, reason));
    }
    let mount = find_kv_mount(&call, &mount).await?;
    let reader = BatchReader {
        call: &call,
        mount: &mount,
        results_bytes: AtomicUsize::new(0),
    };
    let mut reads = Vec::with_capacity(items.len());
    for (position, item) in items.into_iter().enumerate() {
        reads.push(reader.read_item(position, item).boxed());
    }
    let results = stream::iter(reads).buffered(CONCURRENT_SECRETS_MAX).boxed();
    let results = results.map(|result| {
        result.unwrap_or_else(|error| ItemResult::Failed {
            error: error.message(),
        })
    });
    let results = results.collect().await;
    Ok(envelope::ok_with_warnings(
        &call.caller,
        &Response { results },
        &fields.warnings(&FIELDS),
    ))
}

impl BatchReader<'_> {
    /// Each item counts as a request towards the caller's limits. The first one was admitted with the batch.
    async fn read_item(&self, position: usize, item: Item) -> Result<ItemResult, VaultError> {
        let (operations, caller) = (&self.call.app.operations, &self.call.caller);
        let admit = || operations.admit(caller, Action::Get);
        let _permit = (position > 0).then(admit).transpose()?;
        // Nothing more is read once the response is full.
        self.count_bytes(0)?;
        let name = SecretName::new(item.secret).map_err(|error| VaultError::field("secret", error))?;
        let (name, deadline) = (self.mount.store().secret(name), self.call.deadline());
        let mut metadata = None;
        if self.mount.mount.engine == Engine::KvV2 {
            let details = operations.describe(caller, &name, deadline).await?;
            self.count_bytes(details.versions.len() * VERSION_STATE_BYTES)?;
            metadata = Some(Metadata::from(&details));
        } else if item.versions.is_empty() {
            return Err(VaultError::field("versions", "it is required in a KV v1 mount"));
        }
        let mut values = Vec::with_capacity(item.versions.len());
        for number in item.versions {
            let object = self.read_value(&name, number, deadline).await?;
            self.count_bytes(object.as_str().len())?;
            values.push(object);
        }
        Ok(ItemResult::Read { metadata, values })
    }

    async fn read_value(
        &self,
        name: &FullName,
        number: u32,
        deadline: Instant,
    ) -> Result<Object, OperationError> {
        let (operations, caller) = (&self.call.app.operations, &self.call.caller);
        let version = Version::new(number).map_or(VersionRef::Active, VersionRef::Number);
        let value = match self.mount.mount.engine {
            Engine::KvV2 => operations.fetch(caller, name, version, deadline).await?.value,
            _ => Some(operations.get(caller, name, version, deadline).await?.value),
        };
        Ok(Object::of_value(&value.ok_or(OperationError::NotAvailable)?))
    }

    fn count_bytes(&self, bytes: usize) -> Result<(), VaultError> {
        if self.results_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > RESULTS_BYTES_MAX {
            let limit_mib = RESULTS_BYTES_MAX >> 20;
            return Err(invalid(format!(
                "the results exceed {limit_mib} MiB; read this secret separately"
            )));
        }
        Ok(())
    }
}

impl From<&SecretDetails> for Metadata {
    fn from(details: &SecretDetails) -> Self {
        let versions = details.versions.iter().map(|version| {
            let state = VersionState {
                created_time: times::format_time(version.made_ms),
                deletion_time: deletion_time(version),
                destroyed: is_destroyed(version),
            };
            (version.version.get(), state)
        });
        Self {
            current_version: details.secret.active.map_or(0, Version::get),
            versions: versions.collect(),
        }
    }
}

fn serialize_objects<S: Serializer>(objects: &[Object], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(objects.iter().map(RawObject::new))
}
